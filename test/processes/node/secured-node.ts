import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeEach, expect } from 'vitest'
import type { PolicyChange } from '../../../src/base/protocol/access/policy-change.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { type ConnectOptions, connect } from '../../../src/client/connect.ts'
import { type IssueOptions, issueToken } from '../../../src/layers/tokens/index.ts'
import { issuerKeysOf } from '../../../src/layers/tokens/issuer-keys.ts'
import { startNode } from '../../../src/node/start-node.ts'
import { tokenOf, USERS, userOf } from '../../support/server/users.ts'

const timeout = 60_000

export const TRANSPORTS = ['libp2p', 'WebSocket'] as const

export const userToken = (name: string): string => formatToken(tokenOf(name))

/** By default, `eve` may do everything below `ada/eve/`. */
export function visitorToken(options: Partial<IssueOptions> = {}, issuer = 'ada'): Promise<string> {
  const own = ['ada/eve/']
  return issueToken(userToken(issuer), {
    subject: 'eve',
    read: own,
    write: own,
    lock: own,
    ...options
  })
}

export async function issuerOf(name: string) {
  const user = userOf(name)
  const { publicKey } = await issuerKeysOf(tokenOf(name).secret)
  return { ...user, token: { ...user.token, issuerKey: publicKey } }
}

/** A node for one test file. Each test starts with USERS, of whom `ada` and `root` are issuers. */
export async function securedNode(allowOrigins: readonly string[] = []) {
  const data = mkdtempSync(join(tmpdir(), 'keymesh-secured-'))
  const addresses = { listen: '127.0.0.1:0', http: '127.0.0.1:0', redis: '127.0.0.1:0' }
  const node = await startNode({ data, ...addresses, allowOrigins, bootstrap: true, partitions: 2 })
  await node.ready
  const { server, urls } = node
  const change = async (requested: PolicyChange): Promise<void> => {
    await changePolicy(server, requested, timeout)
    const epoch = server.nodeReplicas.get(0)?.state.clusterMap()?.epoch ?? 0
    await expect.poll(() => server.access.epoch).toBeGreaterThanOrEqual(epoch)
  }
  beforeEach(async () => {
    const users = [await issuerOf('ada'), userOf('bob'), await issuerOf('root')]
    await change({ type: 'user import', policy: { ...USERS, users } })
    await expect.poll(() => server.access.policy.listeners).toHaveLength(1)
    await change({ type: 'auth enable', now: 0 })
  })
  afterAll(async () => {
    await node.stop()
    rmSync(data, { recursive: true })
  })
  const seedsFor = (transport: (typeof TRANSPORTS)[number]) =>
    transport === 'WebSocket'
      ? String(urls.http).replace('http', 'ws')
      : server.access.policy.listeners.flatMap((listener) => listener.addresses)
  return {
    node,
    change,
    seedsFor,
    open: (token: ConnectOptions['token'], transport: (typeof TRANSPORTS)[number] = 'WebSocket') =>
      connect({ seeds: seedsFor(transport), token, timeout }),
    /** Returns the status, a space and the body. */
    async http(token: string, line: string, body: string | null = null): Promise<string> {
      const [method = '', path = ''] = line.split(' ')
      const headers = { authorization: `Bearer ${token}` }
      const response = await fetch(new URL(path, urls.http), { method, headers, body })
      return `${response.status} ${await response.text()}`
    }
  }
}
