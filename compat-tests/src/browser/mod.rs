//! Drives a headless browser as a person would: it finds links, buttons and fields by the text that they show.

mod driver;

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::client::{Installed, Toolchain};
use crate::wait::{LIMIT, eventually};
use driver::Driver;
pub use driver::geckodriver;

/// The Tab key, for [`Browser::type_keys`].
pub const TAB: &str = "\u{e004}";
/// The Enter key.
pub const ENTER: &str = "\u{e007}";

/// WebDriver's key for a reference to an element.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// Finds the first visible element for a selector whose text begins with a label, in a row or card with some text.
/// For a `<label>` it returns the field.
const FIND: &str = "
    const [selector, label, near] = arguments;
    const found = [...document.querySelectorAll(selector)].find((element) =>
        element.checkVisibility() && element.innerText.trim().startsWith(label) &&
        (element.closest('tr, article') ?? document.body).innerText.includes(near));
    found?.scrollIntoView({ block: 'center' });
    return found?.control ?? found ?? null;";

/// Installs axe, which checks pages for accessibility, and returns its script.
pub fn axe() -> String {
    let installed = Installed::new("axe", "axe", Toolchain::Node, None).expect("axe");
    fs::read_to_string(installed.folder().join("node_modules/axe-core/axe.min.js")).expect("axe's script")
}

/// Which browser. What needs Chromium's DevTools protocol or its log fails in Firefox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// Debian's `chromium`.
    Chromium,
    /// Debian's `firefox-esr`.
    Firefox,
}

/// One window. It can reach only loopback addresses, and accepts any certificate there.
#[derive(Debug)]
pub struct Browser {
    driver: Driver,
}

impl Browser {
    /// Starts Chromium with an empty profile. Installs it first if it is missing.
    pub fn start() -> Self {
        Self::of(Engine::Chromium)
    }

    /// Starts this browser with an empty profile.
    pub fn of(engine: Engine) -> Self {
        Browser { driver: Driver::start(engine) }
    }

    /// Turns the scripts of pages off or on, from the next page on.
    pub fn allow_scripts(&self, allows: bool) {
        self.dev_tools("Emulation.setScriptExecutionDisabled", json!({ "value": !allows }));
    }

    /// Prints the page to a PDF file, on paper of this width and height in centimetres.
    pub fn print(&self, (width, height): (f64, f64), file: &Path) {
        let pdf = self.driver.post("print", json!({ "page": { "width": width, "height": height } }));
        let pdf = STANDARD.decode(pdf.as_str().expect("text")).expect("Base64");
        fs::write(file, pdf).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }

    /// Sets the folder for downloads.
    pub fn save_downloads_in(&self, folder: &Path) {
        let parameters = json!({ "behavior": "allow", "downloadPath": folder });
        self.dev_tools("Browser.setDownloadBehavior", parameters);
    }

    /// Loads a page.
    pub fn open(&self, url: &str) {
        self.driver.post("url", json!({ "url": url }));
    }

    /// Signs in at a `web.listener`, given as `host:port`, and ends on the overview.
    pub fn sign_in(&self, address: &str, user: &str, password: &str) {
        self.open(&format!("https://{address}/"));
        self.fill("User", user);
        self.fill("Password", password);
        self.press("Sign in");
        self.wait_for("Sign out");
    }

    /// Clicks the link that begins with this text, and waits for its page.
    pub fn follow(&self, link: &str) {
        self.run("window.left = true");
        self.act("a", link, "", "click", json!({}));
        let arrived = "return !window.left && document.readyState === 'complete'";
        eventually("the next page", LIMIT, || (self.try_run(arrived, json!([])) == Ok(json!(true))).then_some(()));
    }

    /// Clicks the link that begins with this text, in the row that shows `near`. It does not wait for a page.
    pub fn download_in(&self, near: &str, link: &str) {
        self.act("td a", link, near, "click", json!({}));
    }

    /// Clicks the button that begins with this text.
    pub fn press(&self, button: &str) {
        self.press_in("", button);
    }

    /// The same in the row or card that shows `near`.
    pub fn press_in(&self, near: &str, button: &str) {
        self.act("button, summary", button, near, "click", json!({}));
    }

    /// Replaces the text of the field whose label begins with `label`.
    pub fn fill(&self, label: &str, text: &str) {
        self.fill_in("", label, text);
    }

    /// The same in the row or card that shows `near`. A date is typed as `MMDDYYYY`.
    pub fn fill_in(&self, near: &str, label: &str, text: &str) {
        self.act("label", label, near, "clear", json!({}));
        self.act("label", label, near, "value", json!({ "text": text }));
    }

    /// Picks an option, or by its path a file, in the field whose label begins with `label`.
    pub fn choose(&self, label: &str, choice: &str) {
        self.act("label", label, "", "value", json!({ "text": choice }));
    }

    /// Drags a file from outside the browser, and drops it on the page.
    pub fn drop_file(&self, file: &Path) {
        let data = json!({ "items": [], "files": [file], "dragOperationsMask": 1 });
        for step in ["dragEnter", "dragOver", "drop"] {
            self.dev_tools("Input.dispatchDragEvent", json!({ "type": step, "x": 200, "y": 150, "data": data }));
        }
    }

    /// Presses keys, wherever the focus is.
    pub fn type_keys(&self, keys: &str) {
        let strokes =
            keys.chars().flat_map(|key| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key })));
        let keyboard = json!({ "type": "key", "id": "keyboard", "actions": strokes.collect::<Vec<_>>() });
        self.driver.post("actions", json!({ "actions": [keyboard] }));
    }

    /// Presses Tab until the link or button with this text has the focus, and then Enter.
    #[track_caller]
    pub fn tab_to(&self, text: &str) {
        let is_reached = (0..30).any(|_| {
            self.type_keys(TAB);
            self.run("return document.activeElement.innerText") == text
        });
        assert!(is_reached, "Tab does not reach {text}");
        self.type_keys(ENTER);
    }

    /// The text that the page shows, with each run of white space as one space.
    pub fn text(&self) -> String {
        let text = self.try_run("return document.body?.innerText", json!([])).unwrap_or_default();
        text.as_str().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// Waits until the page shows this text. It does not reload the page.
    #[track_caller]
    pub fn wait_for(&self, text: &str) {
        self.until(&format!("the text {text:?}"), || self.text().contains(text));
    }

    /// Waits until the page no longer shows this text.
    #[track_caller]
    pub fn wait_until_gone(&self, text: &str) {
        self.until(&format!("the end of {text:?}"), || !self.text().contains(text));
    }

    /// Runs the body of a JavaScript function in the page, and returns its result.
    #[track_caller]
    pub fn run(&self, script: &str) -> Value {
        self.try_run(script, json!([])).expect("a script that runs")
    }

    /// The cookies of the current page, as WebDriver describes them. The time zone's is left out, because the page's
    /// script sets it, and it is no secret.
    pub fn cookies(&self) -> Value {
        let all = self.driver.get("cookie");
        all.as_array().into_iter().flatten().filter(|cookie| cookie["name"] != "waybill-zone").cloned().collect()
    }

    /// The console's errors since the last call, violations of the content security policy included.
    pub fn errors(&self) -> Vec<String> {
        let entries = self.driver.post("se/log", json!({ "type": "browser" }));
        entries.as_array().into_iter().flatten().map(|entry| entry["message"].to_string()).collect()
    }

    /// Sets the size of the screen in CSS pixels. A narrow one is a phone's.
    pub fn set_screen(&self, width: u32, height: u32) {
        let metrics = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.dev_tools("Emulation.setDeviceMetricsOverride", metrics);
    }

    /// Sets the system's preference, `light` or `dark`.
    pub fn set_colour_scheme(&self, scheme: &str) {
        let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.dev_tools("Emulation.setEmulatedMedia", features);
    }

    /// Sets the system's time zone, such as `Europe/Berlin`.
    pub fn set_time_zone(&self, name: &str) {
        self.dev_tools("Emulation.setTimezoneOverride", json!({ "timezoneId": name }));
    }

    /// Returns what axe finds wrong with the page as it is now: each rule, with the elements that break it.
    pub fn accessibility_faults(&self) -> Vec<String> {
        self.run(&axe());
        let faults = self.run(
            "return axe.run().then(({ violations }) =>
                violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html).join(' ')}`))",
        );
        serde_json::from_value(faults).expect("a list of texts")
    }

    /// Saves the screen as a PNG file.
    pub fn screenshot(&self, file: &Path) {
        let png = STANDARD.decode(self.driver.get("screenshot").as_str().expect("text")).expect("Base64");
        fs::write(file, png).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }

    fn dev_tools(&self, command: &str, parameters: Value) {
        self.driver.post("goog/cdp/execute", json!({ "cmd": command, "params": parameters }));
    }

    fn try_run(&self, script: &str, arguments: Value) -> Result<Value, String> {
        self.driver.try_post("execute/sync", json!({ "script": script, "args": arguments }))
    }

    /// Tries again until it works: the element may not be there yet, or a live update may have replaced it.
    fn act(&self, selector: &str, label: &str, near: &str, command: &str, parameters: Value) {
        self.until(&format!("{command} on {selector} {label:?} near {near:?}"), || {
            let found = self.try_run(FIND, json!([selector, label, near])).unwrap_or_default();
            let Some(element) = found[ELEMENT].as_str() else { return false };
            self.driver.try_post(&format!("element/{element}/{command}"), parameters.clone()).is_ok()
        });
    }

    /// As `eventually`, but a failure says what the page showed.
    #[track_caller]
    fn until(&self, what: &str, is_done: impl Fn() -> bool) {
        let started = Instant::now();
        while !is_done() {
            assert!(started.elapsed() < LIMIT, "timed out waiting for {what}; the page shows: {}", self.text());
            thread::sleep(Duration::from_millis(50));
        }
    }
}
