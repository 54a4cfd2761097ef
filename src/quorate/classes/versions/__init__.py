"""The versions of a replicated class: what each declares, and how one follows another."""
