//! Drain and reload: conversion between the admin API and gRPC messages.

use super::wire;
use crate::admin::drain::{DrainReport, Process, Remaining};
use crate::admin::reload::{Change, Difference, ReloadReport, Reloader};
use cloudlysis_process::admin_error::AdminError;
use wire::manifest_change;

pub(super) async fn drain(
    process: &Process,
    request: wire::DrainRequest,
) -> Result<wire::DrainResponse, AdminError> {
    let DrainReport { all, nodes } = process.drain(request.deadline_ms).await?;
    let nodes =
        nodes.into_iter().map(|(name, remaining)| (name.into_owned(), wire_remaining(remaining))).collect();
    Ok(wire::DrainResponse { all: Some(wire_remaining(all)), nodes })
}

fn wire_remaining(Remaining { clean, in_flight, waiting }: Remaining) -> wire::Left {
    wire::Left { clean, in_flight: in_flight as u64, waiting }
}

pub(super) async fn reload(
    reloader: &Reloader,
    request: wire::ReloadRequest,
) -> Result<wire::ReloadResponse, AdminError> {
    let ReloadReport { changed, elsewhere, drained, .. } = reloader.reload(request.deadline_ms).await?;
    Ok(wire::ReloadResponse {
        changed: changed.into_iter().map(change).collect(),
        elsewhere: elsewhere.into_iter().map(change).collect(),
        clean: drained.map(|result| result.clean),
        in_flight: drained.map(|result| result.in_flight as u64),
    })
}

fn change(Change { kind, name, change }: Change) -> wire::ManifestChange {
    let change = match change {
        Difference::Added => manifest_change::Difference::Added,
        Difference::Changed => manifest_change::Difference::Changed,
        Difference::Removed => manifest_change::Difference::Removed,
    };
    wire::ManifestChange { kind: kind.into_owned(), name: name.to_string(), change: change.into() }
}
