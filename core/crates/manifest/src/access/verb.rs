//! The rights of operators that a role can allow, their groups, and which tenants they concern.
//!
//! Not here: which operation needs which right. That is in the table of operations of the nodes (`admin/verbs.rs`).

/// Which tenants an action concerns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Exactly one.
    Tenant,
    /// One, or all if the request names none.
    TenantOrAll,
    /// Always all, so it needs a grant for all tenants.
    Installation,
    /// None, so a grant for any tenant is enough.
    Application,
}

macro_rules! verbs {
    ($($verb:ident = $name:literal, $group:literal, $scope:ident;)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum AdminVerb { $($verb,)* }

        impl AdminVerb {
            pub const ALL: &'static [Self] = &[$(Self::$verb,)*];

            /// The name in roles and in the audit log.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$verb => $name,)* }
            }

            /// `read` shows no payloads, `inspect` does, `repair` changes data, `manage` changes nodes, `erase` destroys data.
            #[must_use]
            pub const fn group(self) -> &'static str {
                match self { $(Self::$verb => $group,)* }
            }

            #[must_use]
            pub const fn scope(self) -> Scope {
                match self { $(Self::$verb => Scope::$scope,)* }
            }
        }
    };
}

verbs! {
    SagaList = "saga.list", "read", TenantOrAll;
    SagaShow = "saga.show", "inspect", Tenant;
    SagaExport = "saga.export", "inspect", Tenant;
    SagaSignal = "saga.signal", "repair", Tenant;
    SagaPause = "saga.pause", "repair", Tenant;
    SagaResume = "saga.resume", "repair", Tenant;
    SagaCancel = "saga.cancel", "repair", Tenant;
    SagaKill = "saga.kill", "repair", Tenant;
    SagaMigrate = "saga.migrate", "repair", Tenant;
    SagaRestart = "saga.restart", "repair", Tenant;
    SagaReplay = "saga.replay", "repair", TenantOrAll;
    ScheduleList = "schedule.list", "read", TenantOrAll;
    ScheduleShow = "schedule.show", "read", Tenant;
    SchedulePause = "schedule.pause", "repair", Tenant;
    ScheduleResume = "schedule.resume", "repair", Tenant;
    ScheduleTrigger = "schedule.trigger", "repair", Tenant;
    ScheduleBackfill = "schedule.backfill", "repair", Tenant;
    EffectList = "effect.list", "read", TenantOrAll;
    EffectShow = "effect.show", "inspect", Tenant;
    EffectRetry = "effect.retry", "repair", Tenant;
    EffectSettle = "effect.settle", "repair", Tenant;
    BatchStop = "batch.stop", "repair", Tenant;
    AuditEffects = "audit.effects", "read", TenantOrAll;
    AuditLost = "audit.lost", "read", TenantOrAll;
    DlqList = "dlq.list", "read", TenantOrAll;
    DlqGroups = "dlq.groups", "read", Installation;
    DlqShow = "dlq.show", "inspect", TenantOrAll;
    DlqSelect = "dlq.select", "repair", TenantOrAll;
    DlqReplay = "dlq.replay", "repair", TenantOrAll;
    DlqDiscard = "dlq.discard", "repair", TenantOrAll;
    DlqEdit = "dlq.edit", "repair", TenantOrAll;
    ViewList = "view.list", "read", Installation;
    ViewDiff = "view.diff", "inspect", TenantOrAll;
    ViewRebuild = "view.rebuild", "manage", Installation;
    ViewPromote = "view.promote", "manage", Installation;
    ViewRollback = "view.rollback", "manage", Installation;
    ViewDrop = "view.drop", "manage", Installation;
    EventShow = "event.show", "inspect", TenantOrAll;
    AggregateShow = "aggregate.show", "inspect", Tenant;
    AcceptGap = "aggregate.accept-gap", "repair", Tenant;
    AggregateClaim = "aggregate.claim", "repair", Tenant;
    AggregateErase = "aggregate.erase", "erase", Tenant;
    NodeList = "node.list", "read", Installation;
    NodeInfo = "node.info", "read", Installation;
    NodeMetrics = "node.metrics", "read", Installation;
    NodeDrain = "node.drain", "manage", Installation;
    NodeReload = "node.reload", "manage", Installation;
    ClockShow = "clock.show", "read", Installation;
    ClockAdvance = "clock.advance", "manage", Installation;
    VersionList = "version.list", "read", Installation;
    Plan = "plan", "deploy", Installation;
    Deploy = "deploy", "deploy", Installation;
    Rollback = "rollback", "deploy", Installation;
    Openapi = "openapi", "read", Application;
}

impl AdminVerb {
    /// Whether it changes nothing.
    #[must_use]
    pub fn only_reads(self) -> bool {
        matches!(self.group(), "read" | "inspect")
    }

    /// Whether only [`DEPLOYER_ROLE`](super::DEPLOYER_ROLE) has it. A deployment controls all roles, and where secrets are sent.
    #[must_use]
    pub fn is_only_for_deployers(self) -> bool {
        self.group() == "deploy"
    }

    /// The groups, then the verbs that the roles of an application can name.
    pub fn words() -> impl Iterator<Item = &'static str> + Clone {
        ["read", "inspect", "repair", "manage", "erase"]
            .into_iter()
            .chain(Self::ALL.iter().filter(|verb| !verb.is_only_for_deployers()).map(|verb| verb.name()))
    }
}
