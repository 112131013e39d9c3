import type { ClusterView } from '../base/protocol/cluster/view.ts'
import { errorOf } from '../base/protocol/errors.ts'
import type { KeyMesh } from '../client/api/api.ts'
import type { CallOptions } from '../client/api/key-api.ts'
import { bytes } from '../client/codecs/codecs.ts'
import { backendOf, openKeyMesh } from '../client/keymesh.ts'
import type { RequestRouter } from '../client/routing/request-router.ts'
import { type ConnectionSettings, isUrl } from './client-settings.ts'
import { printMessage } from './output.ts'

/** Connects, runs `work` and closes. Rejects with KeyMeshError or `signal.reason`. */
export async function withClient<T>(
  connection: ConnectionSettings,
  signal: AbortSignal,
  work: (kv: KeyMesh<Uint8Array>, options: CallOptions) => Promise<T>
): Promise<T> {
  const { router, defaults } = await open(connection, signal, false)
  await using kv = openKeyMesh(backendOf(router), defaults, bytes)
  return await work(kv, { signal })
}

/** Like `withClient`, for requests that the public API does not offer. It outlasts a switch. */
export async function withRouter<T>(
  connection: ConnectionSettings,
  signal: AbortSignal,
  work: (router: RequestRouter) => Promise<T>
): Promise<T> {
  const { router } = await open(connection, signal, true)
  try {
    return await work(router)
  } finally {
    await new Promise<void>((resolve) => router.closeWithSession(resolve))
  }
}

export function viewOf({ view }: RequestRouter): ClusterView {
  if (view === undefined) throw new TypeError('the connected client has no cluster view')
  return view
}

/** Returns the router's view of the cluster. Rejects if the caller may not see the status. */
export async function permittedView(
  router: RequestRouter,
  { timeoutMs }: ConnectionSettings
): Promise<ClusterView> {
  const view = viewOf(router)
  if (view.refusal === undefined) return view
  // Request the status anyway, so that the refusal appears in the audit log.
  await new Promise((resolve) => router.call({ kind: 'prospect' }, { timeoutMs }, resolve))
  throw errorOf(view.refusal)
}

const NOTICES = {
  onWaiting: (situation: string) =>
    printMessage(`waiting for the cluster (${situation}); use --no-wait to fail immediately`),
  onOutOfReach: (addresses: readonly string[]) => {
    const list = addresses.join('; ')
    printMessage(`some nodes cannot be dialled, so other nodes forward requests to them: ${list}`)
  }
}

async function open(connection: ConnectionSettings, signal: AbortSignal, isTool: boolean) {
  const seeds = connection.seeds?.some(isUrl)
    ? await (await import('./url-seeds.ts')).resolveUrlSeeds(connection, signal)
    : connection.seeds
  const { clusterKey, timeoutMs, waits, isQuiet } = connection
  // Import the client only now: libp2p is slow to load and would delay usage errors.
  const { openClient } = await import('../client/connect.ts')
  const options = {
    ...(seeds === undefined ? {} : { seeds }),
    ...(clusterKey === undefined ? {} : { clusterKey }),
    token: connection.token,
    timeout: timeoutMs,
    wait: waits,
    signal
  }
  return await openClient(options, isQuiet ? {} : NOTICES, isTool)
}
