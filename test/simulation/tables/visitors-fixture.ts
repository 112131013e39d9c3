import { expect } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { verifySignature } from '../../../src/base/transport/libp2p-host.ts'
import type { KeyMesh } from '../../../src/client/api.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { TokenTransport } from '../../../src/client/auth/token-transport.ts'
import type { Key } from '../../../src/client/key-api.ts'
import { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { issueToken } from '../../../src/layers/tokens/issue.ts'
import { issuerKeysOf } from '../../../src/layers/tokens/issuer-keys.ts'
import { openClient } from '../../../src/testing/cluster.ts'
import { Scheduler } from '../../../src/testing/scheduler.ts'
import { IDENTITY_KEY, roleOf, tokenOf, userOf } from '../../support/server/users.ts'
import { clientAddressOf, SecuredCluster } from '../access/secured-cluster.ts'

interface Visitor {
  readonly kv: KeyMesh
  /** All that the nodes have sent to it, as Latin-1. */
  readonly frames: string[]
}

export interface Shop {
  readonly secured: SecuredCluster
  readonly backend: KeyMesh
  visit(read: readonly Key[]): Promise<Visitor>
}

const ISSUER = tokenOf('shop')

/** Runs `program` against a cluster that requires tokens, with a backend that issues them. */
export async function runShop(seed: unknown, program: (shop: Shop) => Promise<void>) {
  const shape = { nodes: 3, spares: 0, partitions: 4, logs: 4, history: { historyMs: 600_000 } }
  const secured = new SecuredCluster(String(seed), shape).enable()
  await addIssuer(secured)
  const { sim, nodes } = secured.cluster
  const scheduler = new Scheduler(sim, setImmediate)
  const main = sim.spawn('program')
  let count = 0
  const connect = async (token: string): Promise<Visitor> => {
    const name = `page${++count}`
    const process = sim.spawn(name)
    const { clock, timers, random } = process
    const endpoint = secured.clientNetwork.endpoint(process, name, 'client', '')
    const frames: string[] = []
    const start = endpoint.start.bind(endpoint)
    endpoint.start = (handlers) =>
      start({
        ...handlers,
        frame(peer, frame, channel) {
          frames.push(Buffer.from(frame).toString('latin1'))
          handlers.frame(peer, frame, channel)
        }
      })
    const transport = new TokenTransport(endpoint, () => token, timers, verifySignature)
    const seeds = nodes.map(clientAddressOf)
    const router = new RequestRouter({ transport, clock, timers, random, seeds })
    router.start(() => {})
    const kv = openClient({ router, process }, { scheduler, timeoutMs: 60_000 })
    while (router.view === undefined) await kv.runtime.sleep(10)
    return { kv, frames }
  }
  const visit = async (read: readonly Key[]): Promise<Visitor> => {
    const issue = () => issueToken(formatToken(ISSUER), { subject: `visitor${count}`, read })
    const token = await scheduler.external(issue, scheduler.timersOf(main))
    return await connect(redate(token, main.clock.wall()))
  }
  await scheduler.run(async () => {
    await program({ secured, backend: (await connect(formatToken(ISSUER))).kv, visit })
  })
}

/** Moves a token to the simulated date. Simulated nodes check no signature. */
function redate(token: string, now: number): string {
  const [header, payload = ''] = token.split('.')
  const iat = Math.floor(now / 1_000)
  const claims = {
    ...JSON.parse(Buffer.from(payload, 'base64url').toString()),
    iat,
    exp: iat + 900
  }
  return `${header}.${Buffer.from(JSON.stringify(claims)).toString('base64url')}.unsigned`
}

async function addIssuer(secured: SecuredCluster): Promise<void> {
  const own = [utf8('tables/')]
  const role = roleOf('shop', { read: own, write: own })
  const { publicKey: issuerKey } = await issuerKeysOf(ISSUER.secret)
  const user = { ...userOf('shop'), token: { ...userOf('shop').token, issuerKey } }
  expect(secured.change({ type: 'role add', role })).toBe('')
  expect(secured.change({ type: 'user add', user, identityKey: IDENTITY_KEY })).toBe('')
  secured.cluster.run(500)
}
