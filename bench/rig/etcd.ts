import { join } from 'node:path'
import process from 'node:process'
import { UserError } from '../../cluster/arguments.ts'
import { freePorts } from '../../cluster/ports.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { type Server, startServer, untilReady, versionOf } from './server.ts'

/** A running local etcd cluster. */
export interface Etcd {
  readonly urls: readonly string[]
  readonly pids: readonly number[]
  readonly directories: readonly string[]
}

const PROGRAM = process.env.BENCH_ETCD ?? 'etcd'
/** The default of etcd's `--max-txn-ops`. */
const TRANSACTION_OPS_MAX = 128

/** Undefined if etcd is not installed. */
export function etcdVersion(): string | undefined {
  return versionOf(PROGRAM, ['--version'])
}

/**
 * Starts etcd with its default settings, which sync every write. `proxyFor` returns the port at
 * which the other members reach a member's peer port.
 */
export async function startEtcd(
  sandbox: Sandbox,
  count: number,
  proxyFor = async (port: number) => port,
  extraArgs: readonly string[] = []
): Promise<Etcd> {
  const ports = await freePorts(2 * count)
  const proxies = await Promise.all(ports.slice(count).map(proxyFor))
  const members = Array.from({ length: count }, (_, i) => ({
    name: `etcd-${i + 1}`,
    directory: join(sandbox.directory, `etcd-${i + 1}`),
    client: `http://127.0.0.1:${ports[i]}`,
    listen: `http://127.0.0.1:${ports[count + i]}`,
    peer: `http://127.0.0.1:${proxies[i]}`
  }))
  const together = members.map(({ name, peer }) => `${name}=${peer}`).join(',')
  const servers = members.map((member) =>
    startMember(sandbox, member, [...extraArgs, '--initial-cluster', together])
  )
  const urls = members.map(({ client }) => client)
  await untilReady(servers, () => Promise.all(urls.map(checkHealth)))
  const directories = members.map(({ directory }) => directory)
  return { urls, pids: servers.map(({ pid }) => pid), directories }
}

type Member = Readonly<Record<'name' | 'directory' | 'client' | 'listen' | 'peer', string>>

function startMember(sandbox: Sandbox, member: Member, extraArgs: readonly string[]): Server {
  const { name, directory, client, listen, peer } = member
  const args = ['--name', name, '--data-dir', directory, ...extraArgs]
  args.push('--listen-client-urls', client, '--advertise-client-urls', client)
  args.push('--listen-peer-urls', listen, '--initial-advertise-peer-urls', peer)
  return startServer(sandbox, name, [PROGRAM, ...args], plainEnvironment())
}

interface Members {
  readonly members: readonly { ID: string; name?: string; peerURLs: readonly string[] }[]
}

/** Replaces the member `name` through the one at `url`. Resolves when the new one serves reads. */
export async function replaceEtcdMember(
  sandbox: Sandbox,
  url: string,
  name: string,
  extraArgs: readonly string[]
): Promise<Server> {
  const change = async (verb: string, body: object): Promise<Members> => {
    const request = { method: 'POST', body: JSON.stringify(body) }
    const response = await fetch(`${url}/v3/cluster/member/${verb}`, request)
    if (!response.ok) throw new UserError(`etcd refused to ${verb}: ${await response.text()}`)
    return (await response.json()) as Members
  }
  const [client = '', peer = ''] = (await freePorts(2)).map((port) => `http://127.0.0.1:${port}`)
  const old = (await change('list', {})).members.find((one) => one.name === name)
  await change('remove', { ID: old?.ID })
  const { members } = await change('add', { peerURLs: [peer] })
  const together = members.map((one) => `${one.name ?? name}=${one.peerURLs[0]}`).join(',')
  const directory = join(sandbox.directory, `${name}-new`)
  const args = [...extraArgs, '--initial-cluster', together, '--initial-cluster-state', 'existing']
  const server = startMember(sandbox, { name, directory, client, listen: peer, peer }, args)
  await untilReady([server], () => checkHealth(client))
  return server
}

/** Writes `value` at every key. */
export async function fillEtcd(
  url: string,
  keys: readonly string[],
  value: Uint8Array
): Promise<void> {
  const encoded = base64(value)
  for (let from = 0; from < keys.length; from += TRANSACTION_OPS_MAX) {
    const some = keys.slice(from, from + TRANSACTION_OPS_MAX)
    const success = some.map((key) => ({ requestPut: { key: base64(key), value: encoded } }))
    const response = await fetch(`${url}/v3/kv/txn`, {
      method: 'POST',
      body: JSON.stringify({ success })
    })
    if (!response.ok)
      throw new UserError(`etcd rejected the initial keys: ${await response.text()}`)
    await response.arrayBuffer()
  }
}

export function base64(data: string | Uint8Array): string {
  return Buffer.from(data).toString('base64')
}

/** Drops `ETCD_*` variables, which would override the defaults. */
function plainEnvironment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^ETCD_/.test(name)))
}

async function checkHealth(url: string): Promise<void> {
  const text = await (await fetch(`${url}/health`)).text()
  if (!text.includes('"true"')) throw new Error(`${url}/health returned ${text}`)
}
