import { UserError } from '../../cluster/arguments.ts'
import { freePorts } from '../../cluster/ports.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { base64, startEtcd } from '../rig/etcd.ts'
import { startKeyMesh } from '../rig/keymesh.ts'
import { type LinkSpeed, openProxy } from './proxy.ts'

/**
 * Three nodes behind proxies. Calls go to the leader's HTTP port directly, with default timeouts.
 */
export interface Store {
  put(key: string, value: Uint8Array): Promise<Response>
  get(key: string): Promise<Response>
  /** A count that rises with each election. */
  elections(): Promise<number>
}

const NODES = 3

export async function keyMeshOn(sandbox: Sandbox, speed: LinkSpeed): Promise<Store> {
  const ports = await Promise.all(
    (await freePorts(NODES)).map(async (p2p) => ({
      p2p,
      announced: await openProxy(p2p, () => speed)
    }))
  )
  const cluster = await startKeyMesh(sandbox, NODES, 64, { portsOf: (i) => ports[i] ?? {} })
  if (!(await cluster.waitUntilBalanced(0)))
    throw new UserError('the leaders did not become balanced')
  const { urls, ids } = cluster
  const url = urls[ids.indexOf((await cluster.status(0)).partitions[0]?.leader ?? '')]
  return {
    put: (key, body) => fetch(`${url}/v1/kv/${key}`, { method: 'PUT', body }),
    get: (key) => fetch(`${url}/v1/kv/${key}`),
    elections: async () =>
      (await metricOf(urls, 'keymesh_raft_elections_total')).reduce((a, b) => a + b)
  }
}

export async function etcdOn(sandbox: Sandbox, speed: LinkSpeed): Promise<Store> {
  // The links start fast, because the health check of etcd times out after a second.
  let current = { ...speed, roundTripMs: 0 }
  const { urls } = await startEtcd(sandbox, NODES, (port) => openProxy(port, () => current))
  current = speed
  const url = urls[(await metricOf(urls, 'etcd_server_is_leader')).indexOf(1)]
  if (url === undefined) throw new UserError('etcd has no leader')
  const post = (path: string, body: object) =>
    fetch(`${url}/v3/kv/${path}`, { method: 'POST', body: JSON.stringify(body) })
  return {
    put: (key, value) => post('put', { key: base64(key), value: base64(value) }),
    get: (key) => post('range', { key: base64(key) }),
    elections: async () =>
      Math.max(...(await metricOf(urls, 'etcd_server_leader_changes_seen_total')))
  }
}

function metricOf(urls: readonly string[], name: string): Promise<number[]> {
  const read = async (url: string): Promise<number> => {
    const text = await (await fetch(`${url}/metrics`)).text()
    return Number(new RegExp(`^${name} (\\S+)`, 'm').exec(text)?.[1])
  }
  return Promise.all(urls.map(read))
}
