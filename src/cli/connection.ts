import type { CallOptions, KeyMesh } from '../client/api.ts'
import { bytes } from '../client/codecs.ts'
import { openKeyMesh } from '../client/keymesh.ts'
import type { ClusterView } from '../protocol/cluster-map.ts'
import type { RequestRouter } from '../routing/driver.ts'
import type { ConnectionSettings } from './client-settings.ts'
import { printMessage } from './output.ts'

/**
 * Connects, has `work` do its call with the options it is given, and closes. Rejects with
 * KeyMeshError, or with the reason of `signal`.
 */
export async function withClient<T>(
  connection: ConnectionSettings,
  signal: AbortSignal,
  work: (kv: KeyMesh<Uint8Array>, options: CallOptions) => Promise<T>
): Promise<T> {
  const { router, defaults } = await open(connection, signal)
  await using kv = openKeyMesh(router, defaults, bytes)
  return await work(kv, { signal })
}

/** The same, with the calls as they are below that. */
export async function withRouter<T>(
  connection: ConnectionSettings,
  signal: AbortSignal,
  work: (router: RequestRouter) => Promise<T>
): Promise<T> {
  const { router } = await open(connection, signal)
  try {
    return await work(router)
  } finally {
    await new Promise<void>((resolve) => router.close(resolve))
  }
}

/** The cluster as the node that answers first sees it. */
export async function fetchView(
  connection: ConnectionSettings,
  signal: AbortSignal
): Promise<ClusterView> {
  const { router } = await open(connection, signal)
  const { view } = router
  await new Promise<void>((resolve) => router.close(resolve))
  if (view === undefined) throw new TypeError('an open client has a view')
  return view
}

async function open(connection: ConnectionSettings, signal: AbortSignal) {
  const { seeds, clusterKey, timeoutMs, waits, isQuiet } = connection
  // libp2p is most of what a command loads: not before what is wrong with its line was told.
  const { openClient } = await import('../client/connect.ts')
  const options = {
    ...(seeds === undefined ? {} : { seeds }),
    ...(clusterKey === undefined ? {} : { clusterKey }),
    timeout: timeoutMs,
    wait: waits,
    signal
  }
  if (isQuiet) return await openClient(options, {})
  return await openClient(options, {
    onWaiting: (situation) => {
      printMessage(`waiting for the cluster (${situation}); --no-wait fails at once`)
    },
    onOutOfReach: (addresses) => {
      const list = addresses.join('; ')
      printMessage(`requests for some nodes go through others; these cannot be dialled: ${list}`)
    }
  })
}
