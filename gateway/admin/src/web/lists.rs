//! Tables, and long lists a page at a time.

use super::pages::Visit;
use super::widgets::number;
use maud::{Markup, html};

pub(super) const ROWS_PER_PAGE: usize = 50;

/// A row's key and its cells. The script matches rows by key, so focus and typed text stay with their row when others come and go.
pub(super) type Row<const N: usize> = (String, [Markup; N]);

/// On a phone each row is a card, with the column names as labels.
pub(super) fn table<const N: usize>(columns: [&str; N], rows: impl Iterator<Item = Row<N>>, empty: &str) -> Markup {
    let rows: Vec<_> = rows.collect();
    html! {
        @if rows.is_empty() {
            p.empty { (empty) }
        } @else {
            div.table {
                table {
                    thead { tr { @for column in columns { th scope="col" { (column) } } } }
                    tbody {
                        @for (key, cells) in rows {
                            tr data-key=(key) {
                                @for (column, cell) in columns.iter().zip(cells) {
                                    td data-label=(column) { div { (cell) } }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

pub(super) fn cards(cards: impl Iterator<Item = (String, Markup)>, empty: &str) -> Markup {
    let cards: Vec<_> = cards.collect();
    html! {
        @if cards.is_empty() { p.empty { (empty) } }
        @for (key, card) in cards { article.card data-key=(key) { (card) } }
    }
}

/// Shows the page of `items` that the query's `parameter` asks for, with links to the pages around it.
pub(super) fn paged<T>(visit: &Visit, parameter: &str, items: &[T], show: impl FnOnce(&[T]) -> Markup) -> Markup {
    let pages = items.len().div_ceil(ROWS_PER_PAGE).max(1);
    let page = visit.query.number(parameter).unwrap_or(1).clamp(1, pages);
    let (start, end) = ((page - 1) * ROWS_PER_PAGE, items.len().min(page * ROWS_PER_PAGE));
    let link = |page: usize| visit.query.link_with(visit.uri.path(), parameter, &page.to_string());
    html! {
        (show(&items[start..end]))
        @if pages > 1 {
            p.pager data-key=(parameter) {
                span { (number(start + 1)) "–" (number(end)) " of " (number(items.len())) }
                @if page > 1 { a href=(link(page - 1)) rel="prev" { "Previous" } }
                @if page < pages { a href=(link(page + 1)) rel="next" { "Next" } }
            }
        }
    }
}

/// What the user typed to narrow a page's lists.
pub(super) struct Search<'a> {
    typed: &'a str,
    words: Vec<String>,
}

impl<'a> Search<'a> {
    pub fn of(visit: &'a Visit) -> Self {
        let typed = visit.query.text("q");
        Search { typed, words: typed.split_whitespace().take(8).map(str::to_lowercase).collect() }
    }

    /// Whether each word is part of one of these texts, in any case.
    pub fn finds(&self, texts: &[&str]) -> bool {
        self.words.iter().all(|word| texts.iter().any(|text| text.to_lowercase().contains(word)))
    }

    /// What to say about an empty list.
    pub fn or_nothing(&self, empty: &'a str) -> &'a str {
        if self.words.is_empty() { empty } else { "Nothing matches your search." }
    }

    pub fn form(&self, label: &str) -> Markup {
        html! {
            form role="search" data-key="search" {
                input type="search" name="q" value=(self.typed) aria-label=(label) placeholder=(label)
                    aria-keyshortcuts="/" autocapitalize="none";
                button { "Search" }
            }
        }
    }
}
