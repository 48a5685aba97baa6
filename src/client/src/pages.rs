//! Reads lists, which the API returns in pages that are linked by cursors.

use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    answer::Answer,
    client::{Client, TRIES_MAX},
    error::{ClientError, ErrorKind, Result},
    request::{Parts, Request},
};
use swell_api::page::Page;

/// The page size that the client requests for lists.
pub const PAGE_ITEMS: usize = 500;
/// Maximum number of pages read from one list. This is ten times what the largest fleet needs.
pub const PAGES_MAX: usize = 1000;

/// Reads a list page by page.
pub struct Pages<'a, T> {
    client: &'a Client,
    parts: Parts,
    /// Cursor of the next page. `None` for the first page.
    cursor: Option<String>,
    is_at_end: bool,
    item: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Pages<'_, T> {
    /// Reads the next page, which has at most `limit` items and may be empty. Returns `None` after
    /// the last page.
    pub async fn read(&mut self, limit: usize) -> Result<Option<Vec<Answer<T>>>> {
        if self.is_at_end {
            return Ok(None);
        }
        let page = read_page(self.client, self.parts.clone(), self.cursor.clone(), limit).await?;
        self.cursor = page.next;
        self.is_at_end = self.cursor.is_none();
        page.items.into_iter().map(Answer::read).collect::<Result<_>>().map(Some)
    }

    /// Whether the last page has been read.
    pub fn is_at_end(&self) -> bool {
        self.is_at_end
    }
}

async fn read_page(
    client: &Client,
    mut parts: Parts,
    cursor: Option<String>,
    limit: usize,
) -> Result<Page<Value>> {
    parts.query.insert("limit".to_owned(), limit.clamp(1, PAGE_ITEMS).into());
    if let Some(cursor) = cursor {
        // Later pages of the event log continue from the cursor, no longer from `after`.
        parts.query.shift_remove("after");
        parts.query.insert("cursor".to_owned(), cursor.into());
    }
    Ok(Answer::read(client.exchange(&parts, TRIES_MAX).await?)?.view)
}

impl Client {
    /// All items of a list.
    pub async fn list_all<T: DeserializeOwned>(
        &self,
        request: Request<Page<T>>,
    ) -> Result<Vec<Answer<T>>> {
        self.list(request, usize::MAX).await
    }

    /// The first `limit` items of a list, read from as many pages as needed. Fails if that takes
    /// more than [`PAGES_MAX`] pages.
    pub async fn list<T: DeserializeOwned>(
        &self,
        request: Request<Page<T>>,
        limit: usize,
    ) -> Result<Vec<Answer<T>>> {
        let path = request.parts.path.clone();
        if let (items, None) = self.search(request, limit, PAGES_MAX).await? {
            return Ok(items);
        }
        let detail = format!("the list {path} does not end after {PAGES_MAX} pages");
        Err(ClientError::new(ErrorKind::Failed, "list_too_long", detail)
            .hint("ask for fewer items, with a filter or a lower --limit"))
    }

    /// Reads up to `limit` items from the first `pages` pages of a list. If those pages have fewer
    /// items and the list continues, also returns the cursor of the remainder.
    pub async fn search<T: DeserializeOwned>(
        &self,
        request: Request<Page<T>>,
        limit: usize,
        pages: usize,
    ) -> Result<(Vec<Answer<T>>, Option<String>)> {
        let mut items = Vec::new();
        let mut list = self.pages(request);
        for _ in 0..pages {
            items.extend(list.read(limit - items.len()).await?.unwrap_or_default());
            if list.is_at_end() || items.len() >= limit {
                items.truncate(limit);
                return Ok((items, None));
            }
        }
        Ok((items, list.cursor))
    }

    /// Returns a reader for the pages of a list, without sending a request yet.
    pub fn pages<T>(&self, request: Request<Page<T>>) -> Pages<'_, T> {
        Pages {
            client: self,
            parts: request.parts,
            cursor: None,
            is_at_end: false,
            item: PhantomData,
        }
    }
}
