//! Writes a timeline as one self-contained HTML page.
//!
//! Text from the run appears only in a JSON block, and the scripts insert it only as text. The
//! page's content security policy forbids every request and every conversion of text to markup.

use crate::model::Timeline;

const TEMPLATE: &str = include_str!("page/page.html");

const STYLES: [&str; 2] = [
    include_str!("page/palette.css"),
    include_str!("page/page.css"),
];

const SCRIPTS: [&str; 5] = [
    include_str!("page/model.js"),
    include_str!("page/chart.js"),
    include_str!("page/steps.js"),
    include_str!("page/panels.js"),
    include_str!("page/controls.js"),
];

impl Timeline {
    /// The interactive page, with all partitions.
    pub fn to_html(&self) -> String {
        let json = serde_json::to_string(self).expect("the model has no map and no float");
        // Without `<`, no text can close the script element or open a comment in it.
        let json = json.replace('<', "\\u003c");
        // The data goes in last, so that no text of the run is taken for a placeholder.
        TEMPLATE
            .replace("{{styles}}", &STYLES.concat())
            .replace("{{scripts}}", &SCRIPTS.concat())
            .replace("{{data}}", &json)
    }
}
