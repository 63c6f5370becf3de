//! Renders tables and cards.
//!
//! A [`List`] of any length is searched, sorted and shown one page at a time. The query controls it:
//!
//! | field of the query | means |
//! |---|---|
//! | `q` | words to search for in every list of the page |
//! | `NAME` | the page of the list with this name |
//! | `NAME-q` | words to search for in that list |
//! | `NAME-sort` | the label of a sort key, with `-` in front for descending order |

use super::Visit;
use super::widgets::number;
use maud::{Markup, html};

/// For a list that has a page to itself.
const ROWS_ALONE: usize = 25;
const ROWS_AMONG_OTHERS: usize = 10;

/// A row's key and its cells. The script matches rows by key, so focus and typed text stay with their row when others
/// come and go.
pub(crate) type Row<const N: usize> = (String, [Markup; N]);

/// Items in their default order, and what they can be found and sorted by. Only those on the page are rendered.
pub(crate) struct List<'a, T> {
    visit: &'a Visit<'a>,
    name: &'a str,
    items: Vec<&'a T>,
    keys: Vec<(&'static str, Key<'a, T>)>,
    rows_per_page: usize,
    has_own_search: bool,
}

enum Key<'a, T> {
    Text(Box<dyn Fn(&T) -> String + 'a>),
    Number(Box<dyn Fn(&T) -> u64 + 'a>),
}

impl<'a, T> List<'a, T> {
    pub fn new(visit: &'a Visit, name: &'a str, items: &'a [T]) -> Self {
        let items = items.iter().collect();
        let keys = Vec::new();
        List { visit, name, items, keys, rows_per_page: ROWS_AMONG_OTHERS, has_own_search: !visit.has_search.get() }
    }

    pub fn alone(self) -> Self {
        List { rows_per_page: ROWS_ALONE, ..self }
    }

    /// Adds a text key, by which the list can be searched and sorted. In a table, the column with this label sorts by
    /// the key.
    pub fn text(mut self, label: &'static str, of: impl Fn(&T) -> String + 'a) -> Self {
        self.keys.push((label, Key::Text(Box::new(of))));
        self
    }

    /// Adds a numeric key, which sorts the largest first by default. It is computed only when the list is sorted by it.
    pub fn number(mut self, label: &'static str, of: impl Fn(&T) -> u64 + 'a) -> Self {
        self.keys.push((label, Key::Number(Box::new(of))));
        self
    }

    pub fn table<const N: usize>(self, columns: [&str; N], empty: &str, row: impl Fn(&T) -> Row<N>) -> Markup {
        let heads = columns.map(|column| self.head(column));
        self.show(empty, |shown| table_with(columns, heads, shown.iter().map(|item| row(item)).collect()))
    }

    pub fn cards(self, empty: &str, card: impl Fn(&T) -> (String, Markup)) -> Markup {
        let sorting = html! {
            @if self.is_long() { p.links { "Sort by" @for (label, _) in &self.keys { " " (self.sort_link(label)) } } }
        };
        self.show(empty, |shown| html! { (sorting) (cards(shown.iter().map(|item| card(item)))) })
    }

    /// The page of items that the query asks for, with links to the pages around it.
    pub fn show(mut self, empty: &str, render: impl FnOnce(&[&T]) -> Markup) -> Markup {
        let form = self.own_search();
        let had_items = !self.items.is_empty();
        self.search();
        self.sort();
        let count = self.items.len();
        let size = self.rows_per_page;
        let pages = count.div_ceil(size).max(1);
        let page = self.visit.query.number(self.name).unwrap_or(1).clamp(1, pages);
        let start = (page - 1) * size;
        let end = count.min(page * size);
        let link = |page: usize| self.link(&[(self.name, &page.to_string())]);
        html! {
            div.list id=(self.name) data-key=(self.name) {
                (form)
                @if count > 0 {
                    (render(&self.items[start..end]))
                } @else {
                    p.empty.none[!had_items] { (if had_items { "Nothing matches your search." } else { empty }) }
                }
                @if pages > 1 {
                    p.pager data-key="pager" {
                        span { (number(start + 1)) "–" (number(end)) " of " (number(count)) }
                        @if page > 2 { a href=(link(1)) { "First" } }
                        @if page > 1 { a href=(link(page - 1)) rel="prev" { "Previous" } }
                        @if page < pages { a href=(link(page + 1)) rel="next" { "Next" } }
                        @if page + 1 < pages { a href=(link(pages)) { "Last" } }
                    }
                }
            }
        }
    }

    /// Keeps the items whose texts contain every search word, ignoring case.
    fn search(&mut self) {
        let typed =
            format!("{} {}", self.visit.query.text("q"), self.visit.query.text(&self.field("q"))).to_lowercase();
        let words: Vec<_> = typed.split_whitespace().take(8).collect();
        let texts = self.keys.iter().filter_map(|(_, key)| if let Key::Text(of) = key { Some(of) } else { None });
        if !words.is_empty() && texts.clone().next().is_some() {
            self.items.retain(|item| {
                let text = Vec::from_iter(texts.clone().map(|of| of(item))).join(" ").to_lowercase();
                words.iter().all(|word| text.contains(word))
            });
        }
    }

    fn sort(&mut self) {
        let (wanted, descends) = self.order();
        match self.keys.iter().find(|(label, _)| *label == wanted) {
            Some((_, Key::Text(of))) => self.items.sort_by_cached_key(|item| of(item).to_lowercase()),
            Some((_, Key::Number(of))) => self.items.sort_by_cached_key(|item| of(item)),
            None => return,
        }
        if descends {
            self.items.reverse();
        }
    }

    fn order(&self) -> (&'a str, bool) {
        let wanted = self.visit.query.text(&self.field("sort"));
        wanted.strip_prefix('-').map_or((wanted, false), |label| (label, true))
    }

    fn head(&self, column: &str) -> Markup {
        let (label, descends) = self.order();
        let order = (label == column).then_some(if descends { "descending" } else { "ascending" });
        html! { th scope="col" aria-sort=[order] { (self.sort_link(column)) } }
    }

    /// Renders a link that sorts by this label, or the bare label if there is nothing to sort.
    fn sort_link(&self, label: &str) -> Markup {
        let Some((_, key)) = self.keys.iter().find(|(known, _)| *known == label && self.items.len() > 1) else {
            return html! { (label) };
        };
        let (will_descend, arrow) = match self.order() {
            (now, true) if now == label => (false, " ↓"),
            (now, false) if now == label => (true, " ↑"),
            _ => (matches!(key, Key::Number(_)), ""),
        };
        let order = format!("{}{label}", if will_descend { "-" } else { "" });
        html! { a href=(self.link(&[(&self.field("sort"), &order), (self.name, "")])) { (label) (arrow) } }
    }

    fn own_search(&self) -> Markup {
        let field = self.field("q");
        let query = &self.visit.query;
        let has_texts = self.keys.iter().any(|(_, key)| matches!(key, Key::Text(_)));
        if !(self.has_own_search && has_texts && self.is_long()) && query.text(&field).is_empty() {
            return html! {};
        }
        let kept: Vec<_> = query.pairs().filter(|(name, _)| *name != field && *name != self.name).collect();
        search_form(&format!("#{}", self.name), &kept, &field, query.text(&field), "Search this list")
    }

    fn is_long(&self) -> bool {
        self.items.len() > self.rows_per_page
    }

    fn field(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }

    fn link(&self, replaced: &[(&str, &str)]) -> String {
        format!("{}#{}", self.visit.query.link_with(self.visit.uri.path(), replaced), self.name)
    }
}

/// Renders one search box for all the lists that are rendered after it. Without it, each long list gets its own.
pub(crate) fn search(visit: &Visit, label: &str) -> Markup {
    visit.has_search.set(true);
    let orders: Vec<_> = visit.query.pairs().filter(|(name, _)| name.ends_with("-sort")).collect();
    search_form(visit.uri.path(), &orders, "q", visit.query.text("q"), label)
}

pub(crate) fn search_form(action: &str, kept: &[(&str, &str)], field: &str, typed: &str, label: &str) -> Markup {
    // In the DOM, a field shadows the form's property of the same name. A crafted link must therefore not be able to
    // add a field such as `childNodes`.
    let is_ours = |name: &str| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
    html! {
        form role="search" action=(action) data-key="search" {
            @for (name, value) in kept.iter().filter(|(name, _)| is_ours(name)) { input type="hidden" name=(name) value=(value); }
            input type="search" name=(field) value=(typed) aria-label=(label) placeholder=(label) autocapitalize="none";
            button { "Search" }
        }
    }
}

/// Renders a table without searching or paging, for rows that are few or already paged.
pub(crate) fn table<const N: usize>(columns: [&str; N], rows: impl Iterator<Item = Row<N>>, empty: &str) -> Markup {
    let rows = Vec::from_iter(rows);
    let heads = columns.map(|column| html! { th scope="col" { (column) } });
    if rows.is_empty() {
        html! { p.empty { (empty) } }
    } else {
        table_with(columns, heads, rows)
    }
}

/// On a phone each row is a card, with the column names as labels.
fn table_with<const N: usize>(columns: [&str; N], heads: [Markup; N], rows: Vec<Row<N>>) -> Markup {
    html! {
        div.table {
            table {
                thead { tr { @for head in heads { (head) } } }
                tbody {
                    @for (key, cells) in rows {
                        tr data-key=(key) {
                            @for (column, cell) in columns.iter().zip(cells) { td data-label=(column) { div { (cell) } } }
                        }
                    }
                }
            }
        }
    }
}

pub(crate) fn cards(cards: impl Iterator<Item = (String, Markup)>) -> Markup {
    html! { @for (key, card) in cards { article.card data-key=(key) { (card) } } }
}
