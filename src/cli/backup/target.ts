import { policySince } from '../../base/protocol/access/policy.ts'
import type { ClusterMap } from '../../base/protocol/cluster-map.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import {
  BACKUPS_SINCE,
  isOlderVersion,
  upgradeRequiredMessage
} from '../../base/protocol/formats.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { valueSince } from '../../interfaces/redis/engine/values/stored-version.ts'
import type { RestoreRequest } from '../../layers/backup/restore-plan.ts'
import { quoteKey } from '../../layers/backup/selection.ts'
import { InvalidOptions } from '../../node/options.ts'
import { parseKeyPart } from '../input.ts'
import type { Invocation } from '../result.ts'
import { kebab, type SettingValues } from '../settings.ts'

/** Without `--timeout`, a request waits long enough for elections and restarts. */
const REQUEST_TIMEOUT_MS = 60_000

export interface Target {
  readonly map: ClusterMap
  readonly cluster: ClusterId
  readonly clusterVersion: number
  readonly partitions: number
  readonly timeoutMs: number
  readonly signal: AbortSignal
}

/** Describes the connected cluster. Throws KeyMeshError if it is too old for backups. */
export function targetOf({ view }: RequestRouter, invocation: Invocation): Target {
  if (view === undefined) throw new TypeError('the connected client has no cluster view')
  const { clusterId, clusterVersion, settings } = view.map
  if (clusterVersion < BACKUPS_SINCE) {
    throw errorOf(failure('too_few_nodes', upgradeRequiredMessage(BACKUPS_SINCE, clusterVersion)))
  }
  const { values, connection, signal } = invocation
  const timeoutMs = values.has('timeout') ? connection.timeoutMs : REQUEST_TIMEOUT_MS
  const { partitions } = settings
  return { map: view.map, cluster: clusterId, clusterVersion, partitions, timeoutMs, signal }
}

/** The check throws KeyMeshError for a Redis value that an older node would misread. */
export function pagedValueCheck(clusterVersion: number): RestoreRequest['checkPagedValue'] {
  return (key, head) => {
    const since = isOlderVersion(clusterVersion) ? valueSince(head) : 0
    if (since > clusterVersion)
      throw tooNew(`the Redis key ${quoteKey(key)}`, since, clusterVersion)
  }
}

/** Throws KeyMeshError if the cluster is too old for the users of a backup. */
export function checkUsers(users: Uint8Array, { clusterVersion }: Target): void {
  const since = policySince(users)
  if (since > clusterVersion) throw tooNew('users with issuers or rates', since, clusterVersion)
}

function tooNew(what: string, since: number, clusterVersion: number): Error {
  const reason = upgradeRequiredMessage(since, clusterVersion)
  return errorOf(failure('too_few_nodes', `cannot restore ${what}: ${reason}. Nothing was changed`))
}

/** Throws InvalidOptions. */
export function readPrefix(values: SettingValues, name: string): Uint8Array | undefined {
  const text = values.get(name) as string | undefined
  if (text === undefined) return undefined
  const flag = `--${kebab(name)}`
  const prefix = parseKeyPart(flag, text, values.get('base64url') === true)
  if (prefix.length <= KEY_BYTES_MAX) return prefix
  throw new InvalidOptions(
    `${flag}: the prefix has ${prefix.length} bytes; the maximum is ${KEY_BYTES_MAX}`
  )
}
