//! The security workload: login, ACLs and quotas.

pub(crate) mod check;
pub(crate) mod clients;
pub(crate) mod model;
pub(crate) mod plan;

use std::rc::Rc;

use self::clients::SecureWorkload;
use crate::run::{Checked, Run, Workload};

pub(crate) use plan::{Attack, SecurePlan};

impl Workload for SecurePlan {
    fn coverage() -> &'static [&'static str] {
        &[
            "workload.forgery-rejected",
            "workload.hook-login-allowed",
            "workload.hook-login-denied",
            "workload.hook-login-expired",
            "workload.login-rejected",
            "workload.mqtt-publish-denied",
            "workload.mqtt-reauthenticated",
            "workload.mqtt-same-client-id",
            "workload.reauthenticated",
            "workload.replay-rejected",
            "workload.request-denied",
            "workload.resource-exhausted",
            "workload.second-user-at-eviction",
            "workload.throttled",
            "workload.unauthenticated-closed",
        ]
    }

    fn set_up<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(SecureWorkload::new(run, *self).set_up())
    }

    fn start(&self, run: &Rc<Run>) {
        SecureWorkload::new(run, *self).start();
    }

    fn finish<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(SecureWorkload::new(run, *self).finish())
    }
}
