from scripts.reference import ROOT, all_pages


def test_generated_pages_are_up_to_date():
    outdated = [
        str(path.relative_to(ROOT))
        for path, text in all_pages().items()
        if not path.exists() or path.read_text("utf-8") != text
    ]
    assert not outdated, "run `make reference`"
