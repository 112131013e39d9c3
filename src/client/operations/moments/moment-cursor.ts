import { invalid } from '../../../base/protocol/errors.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import { CLUSTER_TAG_PATTERN, type ClusterId, clusterTagOf } from '../../../base/protocol/ids.ts'

// The cursor of a moment is m1-CLUSTER-STAMP: the version, the result of `clusterTagOf`,
// and the stamp in base 36.

/** A moment as callers name it: a time or a cursor. */
export type At = Date | string

const CURSOR_PATTERN = new RegExp(`^m1-(${CLUSTER_TAG_PATTERN})-([0-9a-z]{1,11})$`)
const BASE = 36

export function formatMomentCursor({ clusterId }: { clusterId: ClusterId }, stamp: Stamp): string {
  return `m1-${clusterTagOf(clusterId)}-${stamp.toString(BASE)}`
}

/** `cluster` is the beginning of the cluster id. */
export function parseMomentCursor(
  text: string
): { readonly cluster: string; readonly stamp: Stamp } | undefined {
  const [, cluster = '', digits = ''] = CURSOR_PATTERN.exec(text) ?? []
  const stamp = Number.parseInt(digits, BASE)
  return Number.isSafeInteger(stamp) ? { cluster, stamp } : undefined
}

/** The tag of the cluster that wrote `at`, if that is the cursor of another cluster. */
export function foreignTagOfMoment(at: At | undefined, clusterId: ClusterId): string | undefined {
  const tag = typeof at === 'string' ? parseMomentCursor(at)?.cluster : undefined
  return tag === undefined || clusterId.startsWith(tag) ? undefined : tag
}

/** Checks the option `name`, and copies a Date. Throws invalid_argument. */
export function checkMoment(value: unknown, name: string): At | undefined {
  if (value === undefined || (typeof value === 'string' && parseMomentCursor(value))) return value
  if (value instanceof Date && !Number.isNaN(value.getTime())) return new Date(value)
  throw invalid(`${name} must be a valid Date, or the cursor of a snapshot or of kv.changes()`)
}
