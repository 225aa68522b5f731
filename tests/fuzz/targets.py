"""All fuzz targets, by name."""

from __future__ import annotations

from tests.fuzz import (
    acl_rules,
    admin,
    answers,
    backups,
    batches,
    coordination,
    dumps,
    founder,
    frames,
    group_messages,
    handshake,
    history,
    http_login,
    import_files,
    log,
    machines,
    oversized,
    packed,
    patterns,
    records,
    requests,
    scripts,
    settings,
    state,
    texts,
    unread_calls,
    values,
    written,
)
from tests.fuzz.target import Target

TARGETS: dict[str, Target] = {
    module.TARGET.name: module.TARGET
    for module in (
        requests,
        oversized,
        frames,
        group_messages,
        handshake,
        http_login,
        values,
        batches,
        records,
        log,
        state,
        texts,
        patterns,
        settings,
        answers,
        dumps,
        packed,
        admin,
        acl_rules,
        backups,
        history,
        founder,
        coordination,
        written,
        scripts,
        unread_calls,
        machines,
        import_files,
    )
}
