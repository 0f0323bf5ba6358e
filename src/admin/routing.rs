//! The `routes!` macro, which registers handlers without their types.
//!
//! For each type of handler, axum compiles a service, and the compiler proves several times that
//! its future is `Send`. One type for all handlers avoids both.

use crate::Api;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures_util::future::BoxFuture;

/// A handler together with its extractors.
#[derive(Clone, Copy)]
pub struct BoxedHandler(pub fn(Request, Api) -> BoxFuture<'static, Response>);

impl Handler<(), Api> for BoxedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, api: Api) -> Self::Future {
        self.0(request, api)
    }
}

/// [`utoipa_axum::routes!`] for the handlers of one path: `routes!(get, put)`, or
/// `routes!(module: get, put)`. Each handler is shadowed by a variable of the same name, so that
/// utoipa still finds its documentation.
macro_rules! routes {
    ($module:ident: $($handler:ident),+) => {{
        use $module::*;
        $crate::routing::routes!($($handler),+)
    }};
    ($($handler:ident),+) => {{
        $(let $handler =
            $crate::routing::BoxedHandler(|request, api| axum::handler::Handler::call($handler, request, api));)+
        utoipa_axum::routes!($($handler),+)
    }};
}
pub(crate) use routes;
