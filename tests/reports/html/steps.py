"""Reads the sequence diagram of a page in the browser."""


def texts(browser, selector=".step"):
    return browser.execute_script(
        "return [...document.querySelectorAll(arguments[0])]"
        ".map((row) => [...row.querySelectorAll('.words')].map((line) => line.textContent).join(' '))",
        selector,
    )
