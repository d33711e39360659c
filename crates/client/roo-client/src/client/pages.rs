//! Lists a node's children page by page, for lists that are too long for one reply.

use bytes::Bytes;
use futures_core::Stream;
use futures_util::stream::{self, TryStreamExt as _};
use roo_proto::error_code::ErrorCode;
use roo_proto::pages::{PageReply, PageRequest};
use roo_proto::request::Request;

use super::Client;
use super::operations::copy_if_small;
use crate::error::{ErrorKind, Result};
use crate::session::OnLoss;
use crate::types::{Children, ChildrenPage};

/// How many children are requested at a time.
const PAGE_SIZE: u32 = 5_000;

impl Client {
    /// Returns a page of up to about `page_size` children, in the order of their creation. Pass an
    /// empty `after` for the first page, and the previous page's `position` for each later one. A
    /// child that exists throughout the listing appears on exactly one page, even if other children
    /// are created or deleted. Only RooKeeper supports this call.
    ///
    /// # Errors
    /// `NoNode`; `NoAuth` without permission to read; `Unimplemented` from other servers.
    pub async fn children_page(
        &self,
        path: &str,
        after: &[u8],
        page_size: u32,
    ) -> Result<ChildrenPage> {
        let (call_info, server_path) = self.prepare_call("children_page", path)?;
        let request = Request::ChildrenPage(PageRequest {
            path: server_path,
            watch: false,
            after: Some(after),
            limit: i32::try_from(page_size).unwrap_or(i32::MAX),
        });
        let reply = self.call(call_info, OnLoss::Repeat, &request).await?;
        let page = PageReply::decode(&reply.body);
        let page = page.map_err(|error| self.decode_error(call_info, error))?;
        Ok(ChildrenPage {
            position: copy_if_small(&reply.body, page.position),
            names: page.names,
            stat: page.parent,
            has_more: page.has_more,
        })
    }

    /// Like [`Client::children`], but a list that is too long for one reply is read in pages, and
    /// therefore not atomically.
    ///
    /// # Errors
    /// `NoNode`; `NoAuth` without permission to read; `TooLarge` if the server has no pages.
    pub async fn all_children(&self, path: &str) -> Result<Children> {
        let too_long = match self.children(path).await {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::TooLarge { .. } | ErrorKind::Server(ErrorCode::MARSHALLING_ERROR)
                ) =>
            {
                error
            }
            result => return result,
        };
        self.paged_children(path).await?.ok_or(too_long)
    }

    /// Reads all [pages](Client::children_page), or returns `None` if the server has none.
    ///
    /// # Errors
    /// `NoNode`; `NoAuth` without permission to read.
    #[doc(hidden)]
    pub async fn paged_children(&self, path: &str) -> Result<Option<Children>> {
        let (mut names, mut position) = (Vec::new(), Bytes::new());
        loop {
            let page = match self.children_page(path, &position, PAGE_SIZE).await {
                Err(error) if *error.kind() == ErrorKind::Unimplemented => return Ok(None),
                page => page?,
            };
            names.extend(page.names);
            if !page.has_more {
                let stat = page.stat;
                return Ok(Some(Children { names, stat }));
            }
            position = page.position;
        }
    }

    /// Returns the names of a node's children one after the other, however many there are. With
    /// RooKeeper, it reads them in pages, see [`Client::children_page`]; with other servers all at
    /// once, like [`Client::children`].
    ///
    /// # Errors
    /// The stream ends after an error: `NoNode`; `NoAuth` without permission to read.
    pub fn children_stream(&self, path: &str) -> impl Stream<Item = Result<String>> + Send + use<> {
        let (client, path) = (self.clone(), path.to_owned());
        let pages = stream::try_unfold(Some(Bytes::new()), move |after| {
            let (client, path) = (client.clone(), path.clone());
            async move {
                let Some(after) = after else {
                    return Ok(None);
                };
                let page = client.children_page(&path, &after, PAGE_SIZE).await;
                match page {
                    Ok(page) => {
                        let next = page.has_more.then_some(page.position);
                        Ok(Some((page.names, next)))
                    }
                    Err(error) if *error.kind() == ErrorKind::Unimplemented && after.is_empty() => {
                        let all = client.children(&path).await?;
                        Ok(Some((all.names, None)))
                    }
                    Err(error) => Err(error),
                }
            }
        });
        pages
            .map_ok(|names| stream::iter(names.into_iter().map(Ok)))
            .try_flatten()
    }
}
