import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { InvalidOptions } from '../../node/options.ts'
import { parseKeyPart } from '../input.ts'
import type { Invocation } from '../result.ts'
import { kebab, type SettingValues } from '../settings.ts'

/** Without `--timeout`, a request waits long enough for elections and restarts. */
const REQUEST_TIMEOUT_MS = 60_000

export interface Target {
  readonly map: ClusterMap
  readonly cluster: ClusterId
  readonly partitions: number
  readonly timeoutMs: number
  readonly signal: AbortSignal
}

/** Describes the connected cluster. */
export function targetOf({ view }: RequestRouter, invocation: Invocation): Target {
  if (view === undefined) throw new TypeError('the connected client has no cluster view')
  const { clusterId, settings } = view.map
  const { values, connection, signal } = invocation
  const timeoutMs = values.has('timeout') ? connection.timeoutMs : REQUEST_TIMEOUT_MS
  const { partitions } = settings
  return { map: view.map, cluster: clusterId, partitions, timeoutMs, signal }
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
