import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import { createCallContext } from '../../client/operations/call-context.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import type { Cluster } from '../../layers/moments/cluster.ts'
import { InvalidOptions } from '../../node/options.ts'
import { viewOf, withRouter } from '../connection.ts'
import { parseKeyPart } from '../input.ts'
import type { Invocation } from '../result.ts'
import { kebab, type SettingValues } from '../settings.ts'

/** Without `--timeout`, a request waits long enough for elections and restarts. */
const REQUEST_TIMEOUT_MS = 60_000

export interface Target extends Cluster {
  readonly router: RequestRouter
  /** As it was when the command connected. */
  readonly map: ClusterMap
  readonly cluster: ClusterId
  readonly partitions: number
  readonly signal: AbortSignal
}

/** Like `withRouter`, for the commands that move much data. */
export function withTarget<T>(
  { values, connection, signal }: Invocation,
  work: (target: Target) => Promise<T>
): Promise<T> {
  const timeoutMs = values.has('timeout') ? connection.timeoutMs : REQUEST_TIMEOUT_MS
  return withRouter(connection, signal, (router) => {
    const { map } = viewOf(router)
    const facts = { map, cluster: map.clusterId, partitions: map.settings.partitions }
    return work({ ...facts, router, context: createCallContext(router), timeoutMs, signal })
  })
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
