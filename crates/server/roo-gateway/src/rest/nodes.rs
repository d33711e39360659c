//! The handlers for nodes. Each decodes a request into an [`Operation`]. Their comments and attributes
//! become the OpenAPI document.

use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{IF_MATCH, IF_NONE_MATCH};
use roo_client::{NodeKind, Revision, Version};

use super::{Call, Condition, OCTET_STREAM, respond, with_etag};
use crate::http::{empty, with_body};
use crate::json::{
    AccessList, Children, Committed, Identities, Mode, NewAccessList, NewData, NewNode, Node,
    Transaction, Written, data, permissions,
};
use crate::operation::{Create, Operation, Outcome, Page, Set, invalid_limit_error};
use crate::problem::Problem;

/// Read a node.
///
/// With `Accept: application/octet-stream`, the response is the raw data. `If-None-Match` with an
/// ETag saves the transfer if the data hasn't changed.
#[utoipa::path(
    get,
    operation_id = "get_node",
    path = "/v1/nodes/{path}",
    tag = "nodes",
    params(
        ("path" = String, Path, description = "The node's path, without the leading slash"),
        ("sync" = Option<bool>, Query, description = "Sync with the leader before reading"),
    ),
    responses(
        (status = 200, body = Node, headers(("ETag" = String, description = "Identifies this state of the data"))),
        (status = 304, description = "The node still has the ETag in If-None-Match"),
        (status = "default", body = Problem),
    )
)]
pub(super) async fn get(mut call: Call) -> Result<Response, Problem> {
    // A malformed ETag is treated as a cache miss, not as an error. ETags are also ignored below
    // /zookeeper/, where the server updates nodes such as quota statistics without a new revision.
    let cached = call.condition(&IF_NONE_MATCH).unwrap_or_default();
    let cached = cached.filter(|_| !call.path.starts_with("/zookeeper/"));
    let (path, sync) = (call.path.clone(), call.query.flag("sync")?);
    let wants_raw = call.wants_raw();
    let respond = move |outcome| match outcome {
        Outcome::Node(_, node) if cached == Some(Condition::Tag(Revision::of_data(&node.stat))) => {
            with_etag(
                empty(StatusCode::NOT_MODIFIED),
                Some(Revision::of_data(&node.stat)),
            )
        }
        Outcome::Node(_, node) if wants_raw => {
            let response = with_body(StatusCode::OK, OCTET_STREAM, node.data.into());
            with_etag(response, Some(Revision::of_data(&node.stat)))
        }
        outcome => respond(outcome),
    };
    call.execute_with(Operation::Get { path, sync }, respond)
        .await
}

/// Check whether a node exists.
#[utoipa::path(
    head,
    operation_id = "node_exists",
    path = "/v1/nodes/{path}",
    tag = "nodes",
    params(("path" = String, Path, description = "The node's path, without the leading slash")),
    responses(
        (status = 200, headers(("ETag" = String, description = "Identifies this state of the data"))),
        (status = 404, description = "There is no such node"),
        (status = "default", description = "See the status"),
    )
)]
pub(super) async fn exists(call: Call) -> Result<Response, Problem> {
    call.execute(Operation::Exists(call.path.clone())).await
}

/// Set a node's data.
///
/// `If-Match` changes the node only if it still has this ETag. `If-None-Match: *` creates the node,
/// and fails if it exists. Without either, the node is created if it doesn't exist. The body is the
/// raw data, unless its type is `application/json`.
#[utoipa::path(
    put,
    operation_id = "set_node",
    path = "/v1/nodes/{path}",
    tag = "nodes",
    params(
        ("path" = String, Path, description = "The node's path, without the leading slash"),
        ("If-Match" = Option<String>, Header, description = "The ETag that the node must have, as returned by the server, or `*`"),
        ("If-None-Match" = Option<String>, Header, description = "`*` to fail if the node exists. Can't be combined with `If-Match`"),
        ("parents" = Option<bool>, Query, description = "Create missing parents, too"),
    ),
    request_body(content(
        (NewData = "application/json"),
        (Vec<u8> = "application/octet-stream"),
    )),
    responses(
        (status = 200, body = Written),
        (status = 201, body = Written, description = "The node was created"),
        (status = 412, body = Problem, description = "The precondition failed"),
        (status = "default", body = Problem),
    )
)]
pub(super) async fn put(mut call: Call) -> Result<Response, Problem> {
    let conditions = (call.condition(&IF_MATCH)?, call.condition(&IF_NONE_MATCH)?);
    let data = if call.has_json() {
        let new: NewData = call.read_json().await?;
        data(new.text, new.base64)?.unwrap_or_default()
    } else {
        call.body.clone()
    };
    let (path, with_parents) = (call.path.clone(), call.query.flag("parents")?);
    let create = if with_parents {
        Operation::CreateWithParents
    } else {
        Operation::Create
    };
    let conditional = match conditions {
        (None, None) => {
            return call
                .execute(Operation::SetOrCreate {
                    path,
                    data,
                    with_parents,
                })
                .await;
        }
        (None, Some(Condition::Any)) => create(Create::new(
            path,
            Some(data),
            NodeKind::Persistent,
            None,
            None,
        )?),
        (Some(Condition::Any), None) => Operation::Set(Set {
            path,
            data,
            version: Version::Any,
        }),
        (Some(Condition::Tag(revision)), None) => Operation::SetIf(path, data, revision),
        _ => {
            let why = "use If-Match with an ETag, or If-None-Match: *, not both";
            return Err(Problem::bad_request(why));
        }
    };
    call.execute(conditional)
        .await
        .map_err(Problem::for_conditional_request)
}

/// Create a node.
///
/// The path of a sequential node gets a counter. The body is the raw data, unless its type is
/// `application/json`. With raw data, `mode` and `ttl_ms` are query parameters. Ephemeral nodes need
/// their own session: see `/v1/session`.
#[utoipa::path(
    post,
    operation_id = "create_node",
    path = "/v1/nodes/{path}",
    tag = "nodes",
    params(
        ("path" = String, Path, description = "The node's path, without the leading slash. The last name may only be empty, `.` or `..` if the node is sequential"),
        ("parents" = Option<bool>, Query, description = "Create missing parents, too"),
        ("mode" = Option<Mode>, Query, description = "Only allowed if the body isn't `application/json`"),
        ("ttl_ms" = Option<u64>, Query, description = "Only allowed if the body isn't `application/json` and `mode` isn't `container`"),
    ),
    request_body(content(
        (NewNode = "application/json"),
        (Vec<u8> = "application/octet-stream"),
    )),
    responses(
        (status = 201, body = Written, headers(("Location" = String))),
        (status = 409, body = Problem, description = "The node exists"),
        (status = "default", body = Problem),
    )
)]
pub(super) async fn create(mut call: Call) -> Result<Response, Problem> {
    let (path, with_parents) = (call.path.clone(), call.query.flag("parents")?);
    let node = if call.has_json() {
        call.read_json::<NewNode>().await?.into_create(path)?
    } else {
        let mode: Mode = call.query.value("mode")?.unwrap_or_default();
        let ttl_ms = call.query.value("ttl_ms")?;
        Create::new(path, Some(call.body.clone()), mode.into(), ttl_ms, None)?
    };
    let operation = if with_parents {
        Operation::CreateWithParents(node)
    } else {
        Operation::Create(node)
    };
    call.execute(operation).await
}

/// Delete a node.
///
/// `If-Match` deletes the node only if it still has this ETag. With `recursive`,
/// everything below it is deleted in the same transaction, unless there are more than `limit` nodes.
#[utoipa::path(
    delete,
    operation_id = "delete_node",
    path = "/v1/nodes/{path}",
    tag = "nodes",
    params(
        ("path" = String, Path, description = "The node's path, without the leading slash"),
        ("If-Match" = Option<String>, Header, description = "The ETag that the node must have, as returned by the server, or `*`"),
        ("recursive" = Option<bool>, Query, description = "Delete everything below it, too. Can't be combined with `If-Match`"),
        ("limit" = Option<u32>, Query, description = "Maximum number of nodes to delete (default: 1000). Requires `recursive=true`"),
    ),
    responses(
        (status = 204, description = "The node was deleted"),
        (status = 412, body = Problem, description = "The node has changed"),
        (status = "default", body = Problem),
    )
)]
pub(super) async fn delete(mut call: Call) -> Result<Response, Problem> {
    let (path, condition) = (call.path.clone(), call.condition(&IF_MATCH)?);
    let is_recursive = call.query.flag("recursive")?;
    let limit = call.query.value("limit")?;
    call.query.finish()?;
    match (is_recursive, condition) {
        (true, None) => {
            let limit = limit.unwrap_or(1000);
            call.execute(Operation::DeleteRecursive { path, limit })
                .await
        }
        (true, Some(_)) => {
            let why = "If-Match can't be combined with recursive";
            Err(Problem::bad_request(why))
        }
        (false, _) if limit.is_some() => Err(Problem::bad_request("limit needs recursive=true")),
        (false, Some(Condition::Tag(revision))) => {
            let deleted = call.execute(Operation::DeleteIf(path, revision)).await;
            deleted.map_err(Problem::for_conditional_request)
        }
        (false, _) => call.execute(Operation::Delete(path, Version::Any)).await,
    }
}

/// Read a node's access control list.
#[utoipa::path(
    get,
    operation_id = "get_acl",
    path = "/v1/acl/{path}",
    tag = "nodes",
    params(("path" = String, Path, description = "The node's path, without the leading slash")),
    responses(
        (status = 200, body = AccessList, headers(("ETag" = String, description = "Identifies this state of the ACL"))),
        (status = "default", body = Problem),
    )
)]
pub(super) async fn acl(call: Call) -> Result<Response, Problem> {
    call.execute(Operation::GetAcl(call.path.clone())).await
}

/// Replace a node's access control list.
#[utoipa::path(
    put,
    operation_id = "set_acl",
    path = "/v1/acl/{path}",
    tag = "nodes",
    params(
        ("path" = String, Path, description = "The node's path, without the leading slash"),
        ("If-Match" = Option<String>, Header, description = "The ETag that the ACL must have, as returned by the server, or `*`"),
    ),
    request_body = NewAccessList,
    responses(
        (status = 200, body = Written),
        (status = 412, body = Problem, description = "The ACL has changed"),
        (status = "default", body = Problem),
    )
)]
pub(super) async fn set_acl(mut call: Call) -> Result<Response, Problem> {
    let (path, condition) = (call.path.clone(), call.condition(&IF_MATCH)?);
    let acl = permissions(&call.read_json::<NewAccessList>().await?.acl)?;
    let Some(Condition::Tag(revision)) = condition else {
        return call
            .execute(Operation::SetAcl(path, acl, Version::Any))
            .await;
    };
    let set = call.execute(Operation::SetAclIf(path, acl, revision));
    set.await.map_err(Problem::for_conditional_request)
}

/// List the caller's authenticated identities.
#[utoipa::path(
    get,
    operation_id = "who_am_i",
    path = "/v1/whoami",
    tag = "sessions",
    responses((status = 200, body = Identities), (status = "default", body = Problem))
)]
pub(super) async fn who_am_i(call: Call) -> Result<Response, Problem> {
    call.execute(Operation::WhoAmI).await
}

/// List a node's children, with pagination.
///
/// Older children are on earlier pages. The names on a page are sorted. A child that exists all the time
/// is on exactly one page.
#[utoipa::path(
    get,
    operation_id = "list_children",
    path = "/v1/children/{path}",
    tag = "nodes",
    params(
        ("path" = String, Path, description = "The node's path, without the leading slash"),
        ("after" = Option<String>, Query, description = "`next` of the previous page"),
        ("limit" = Option<u32>, Query, description = "Maximum number of names per page (default: 1000)"),
        ("sync" = Option<bool>, Query, description = "Sync with the leader before reading"),
    ),
    responses((status = 200, body = Children), (status = "default", body = Problem))
)]
pub(super) async fn children(mut call: Call) -> Result<Response, Problem> {
    let page = Page {
        path: call.path.clone(),
        after: call.query.take("after"),
        limit: call
            .query
            .value("limit")
            .map_err(|_| invalid_limit_error())?,
    };
    let sync = call.query.flag("sync")?;
    call.execute(Operation::Children { page, sync }).await
}

/// Let the server catch up with its leader.
///
/// Later reads with the same login see every change that was made before.
#[utoipa::path(
    post,
    operation_id = "sync",
    path = "/v1/sync/{path}",
    tag = "nodes",
    params(("path" = String, Path, description = "A node's path, without the leading slash")),
    responses((status = 204, description = "Done"), (status = "default", body = Problem))
)]
pub(super) async fn sync(call: Call) -> Result<Response, Problem> {
    call.execute(Operation::Sync(call.path.clone())).await
}

/// Apply several changes atomically.
#[utoipa::path(
    post,
    operation_id = "multi",
    path = "/v1/multi",
    tag = "nodes",
    request_body = Transaction,
    responses(
        (status = 200, body = Committed),
        (status = "default", body = Problem, description = "Nothing was changed"),
    )
)]
pub(super) async fn multi(mut call: Call) -> Result<Response, Problem> {
    let operation = call.read_json::<Transaction>().await?.decode()?;
    call.execute(operation).await
}
