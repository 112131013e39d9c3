import { counter, gauge, labelled, type Metric, samplesOf } from '../../../base/platform/metrics.ts'
import type { MetricsSource } from './replicas.ts'

export const ACCESS_METRICS: readonly Metric<MetricsSource>[] = [
  gauge('keymesh_auth_enabled', 'Whether callers need a token (1) or not (0).', ({ server }) =>
    Number(server.access.isEnabled)
  ),
  labelled.counter(
    'keymesh_auth_logins_total',
    'Login attempts with a token.',
    ['result'],
    ({ server }) => samplesOf(server.access.logins)
  ),
  labelled.counter(
    'keymesh_auth_refusals_total',
    'Requests refused for lack of a token or permission.',
    ['code'],
    ({ server }) => samplesOf(server.access.refusals)
  ),
  labelled.counter(
    'keymesh_auth_throttled_total',
    "Requests refused, and Redis connections paused, because of a user's rate.",
    ['user'],
    ({ server }) => samplesOf(server.access.throttled)
  ),
  counter(
    'keymesh_audit_lines_total',
    'Audit lines written.',
    ({ server }) => server.access.audit?.linesWritten ?? 0
  ),
  counter(
    'keymesh_audit_dropped_lines_total',
    'Audit lines that are missing because they could not be written.',
    ({ server }) => server.access.audit?.linesDropped ?? 0
  ),
  gauge(
    'keymesh_audit_failing',
    'Whether the last write to the audit log failed (1) or not (0).',
    ({ server }) => Number(server.access.audit?.isFailing === true)
  )
]
