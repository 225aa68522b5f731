"""The former path of `raftkv.admin.diagnosis.checks`."""

from __future__ import annotations

from raftkv.admin.diagnosis.checks import expiry_findings as expiry_findings
