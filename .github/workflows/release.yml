# Builds the sdist and the wheel of a tagged commit, and runs the demonstration from the wheel.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  wheel:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: .ci/wheel
      - uses: actions/upload-artifact@v4
        with:
          name: wheel
          path: build/dist/*
          if-no-files-found: error
