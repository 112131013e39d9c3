import { expect } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { verifySignature } from '../../../src/base/transport/mesh/libp2p-host.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { TokenRefresh } from '../../../src/client/auth/token-refresh.ts'
import { TokenTransport } from '../../../src/client/auth/token-transport.ts'
import { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { type IssueOptions, issueToken } from '../../../src/layers/tokens/issue.ts'
import { issuerKeysOf } from '../../../src/layers/tokens/issuer-keys.ts'
import { openClient } from '../../../src/testing/cluster.ts'
import { Scheduler } from '../../../src/testing/scheduler.ts'
import { IDENTITY_KEY, roleOf, tokenOf, userOf } from '../../support/server/users.ts'
import { clientAddressOf, SecuredCluster } from '../access/secured-cluster.ts'

interface Visitor {
  readonly name: string
  readonly kv: KeyMesh
  /** All that the nodes have sent to it, as Latin-1. */
  readonly frames: string[]
}

export interface Shop {
  readonly secured: SecuredCluster
  readonly backend: KeyMesh
  visit(read: NonNullable<IssueOptions['read']>): Promise<Visitor>
  /** Connects like a browser, through one link and with a token function. */
  openPage(session: () => Promise<IssueOptions | null>): Promise<Visitor>
  /** Like `createClient`. Without `session`, the client has the backend's token. */
  create(session?: () => Promise<IssueOptions | string | null>): Promise<Visitor>
}

interface Login {
  readonly name: string
  /** Without it, the client connects on demand. */
  readonly token: string | undefined
  readonly readToken?: (() => Promise<string | null>) | undefined
}

const ISSUER = tokenOf('shop')

/** Runs `program` against a cluster that requires tokens, with a backend that issues them. */
export async function runShop(
  seed: unknown,
  program: (shop: Shop) => Promise<void>,
  nodes = 3,
  { rate, ...more }: { readonly rate?: number; readonly version?: number } = {}
) {
  const shape = { nodes, spares: 0, partitions: 4, logs: 4, history: { historyMs: 600_000 } }
  const secured = new SecuredCluster(String(seed), { ...shape, ...more }).enable()
  await addIssuer(secured, rate)
  const { sim } = secured.cluster
  const scheduler = new Scheduler(sim, setImmediate)
  const main = sim.spawn('program')
  let count = 0
  const connect = (token: Login['token'], readToken?: Login['readToken']) =>
    logIn(secured, scheduler, { name: `page${++count}`, token, readToken })
  const issue = async (options: IssueOptions): Promise<string> => {
    const sign = () => issueToken(formatToken(ISSUER), options)
    const token = await scheduler.external(sign, scheduler.timersOf(main))
    return redate(token, main.clock.wall(), options.ttl)
  }
  const visit: Shop['visit'] = async (read) =>
    await connect(await issue({ subject: `visitor${count}`, read }))
  const openPage: Shop['openPage'] = async (session) => {
    const readToken = () => session().then((options) => options && issue(options))
    return await connect((await readToken()) as string, readToken)
  }
  const create: Shop['create'] = (session = async () => formatToken(ISSUER)) =>
    connect(undefined, () =>
      session().then((it) => (typeof it === 'string' ? it : it && issue(it)))
    )
  await scheduler.run(async () => {
    await program({
      secured,
      backend: (await connect(formatToken(ISSUER))).kv,
      visit,
      openPage,
      create
    })
  })
}

async function logIn(
  secured: SecuredCluster,
  scheduler: Scheduler,
  login: Login
): Promise<Visitor> {
  const { name, token, readToken } = login
  const { sim, nodes } = secured.cluster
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
  const deps = { clock, random, timers: scheduler.timersOf(process), warn: () => {} }
  const tokens = readToken && new TokenRefresh(token, { ...deps, readToken })
  const inner = new TokenTransport(
    endpoint,
    tokens?.source ?? (() => token ?? ''),
    timers,
    verifySignature
  )
  const links = { transport: tokens?.wrap(inner) ?? inner, hasSingleLink: tokens !== undefined }
  const seeds = nodes.map(clientAddressOf)
  const router = new RequestRouter({ ...links, tokenEvents: tokens, clock, timers, random, seeds })
  if (token === undefined) router.startOnDemand()
  else router.start(() => {})
  const kv = openClient(
    { router, process, tokens },
    { scheduler, timeoutMs: tokens ? 5_000 : 60_000 }
  )
  while (token !== undefined && router.view === undefined) await kv.runtime.sleep(10)
  return { name, kv, frames }
}

/** Moves a token to the simulated date. Simulated nodes check no signature. */
function redate(token: string, now: number, ttl = 900_000): string {
  const [header, payload = ''] = token.split('.')
  const iat = Math.floor(now / 1_000)
  const claims = {
    ...JSON.parse(Buffer.from(payload, 'base64url').toString()),
    iat,
    exp: Math.ceil((now + ttl) / 1_000)
  }
  return `${header}.${Buffer.from(JSON.stringify(claims)).toString('base64url')}.unsigned`
}

async function addIssuer(secured: SecuredCluster, rate: number | undefined): Promise<void> {
  const own = ['tables/', '.copy/'].map((prefix) => utf8(prefix))
  const role = roleOf('shop', { read: own, write: own, lock: own, ...(rate && { rate }) })
  const { publicKey: issuerKey } = await issuerKeysOf(ISSUER.secret)
  const user = { ...userOf('shop'), token: { ...userOf('shop').token, issuerKey } }
  expect(secured.change({ type: 'role add', role })).toBe('')
  expect(secured.change({ type: 'user add', user, identityKey: IDENTITY_KEY })).toBe('')
  secured.cluster.run(500)
}
