"""Headless Chromium, driven by Selenium."""

import contextlib
import os
import shutil

import pytest
from selenium import webdriver
from selenium.common.exceptions import NoSuchElementException, StaleElementReferenceException
from selenium.webdriver.common.by import By
from tests.support.eventually import eventually

_OPTIONS = (
    "--headless",
    "--disable-gpu",
    "--hide-scrollbars",
    "--disable-dev-shm-usage",
    "--disable-quic",
    "--no-first-run",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)


class Browser:
    """Uses a page as a person does, and waits for what should appear."""

    def __init__(self, driver):
        self.driver = driver

    def find(self, selector, text=""):
        """Waits for a visible element that contains the text."""
        return self._until(selector, text, lambda element: element)

    def click(self, selector, text=""):
        self._until(selector, text, lambda element: element.click() or True)

    def press(self, *keys):
        webdriver.ActionChains(self.driver).send_keys(*keys).perform()

    def emulate(self, *, width, height, scheme="light", scale=1):
        metrics = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    def errors(self):
        """Returns new errors of scripts and of the security policy, but no refused calls."""
        entries = self.driver.get_log("browser")
        return [
            e["message"] for e in entries if e["level"] == "SEVERE" and e["source"] != "network"
        ]

    def _until(self, selector, text, use):
        def attempt():
            with contextlib.suppress(NoSuchElementException, StaleElementReferenceException):
                for element in self.driver.find_elements(By.CSS_SELECTOR, selector):
                    if text in element.text and element.is_displayed():
                        return use(element)
            return None

        try:
            return eventually(attempt, f"{selector} shows {text!r}")
        except AssertionError:
            print(self.driver.find_element(By.TAG_NAME, "body").text, self.errors())
            raise


@contextlib.contextmanager
def open_browser(downloads):
    """Skips the test if there is no browser."""
    program = shutil.which("chromium") or shutil.which("chromium-browser")
    driver_program = shutil.which("chromedriver")
    if program is None or driver_program is None:
        pytest.skip("there is no chromium, or no chromedriver")
    options = webdriver.ChromeOptions()
    options.binary_location = program
    for option in (*_OPTIONS, *(["--no-sandbox"] if os.geteuid() == 0 else [])):
        options.add_argument(option)
    options.accept_insecure_certs = True  # the authority of a test is not installed
    options.add_experimental_option("prefs", {"download.default_directory": str(downloads)})
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    with webdriver.Chrome(options, webdriver.ChromeService(driver_program)) as driver:
        yield Browser(driver)
