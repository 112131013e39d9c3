// Programs with the seeds of both sites run through the drill of docs/standby.md, with users and
// TLS.
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { hasCode, isTemporary } from '../../../src/client/calls/promises.ts'
import { type ConnectOptions, connect } from '../../../src/client/connect.ts'
import { hold } from '../../../src/client/locks/hold.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { toArray } from '../../support/files/workload.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { createCertificate, type TestCertificate } from '../../support/transport/certificates.ts'
import { Command } from './site.ts'

const POLL = { timeout: READY_MS_MAX, interval: 100 }
const ORDER_PAUSE_MS = 50

type Site = Awaited<ReturnType<typeof startSite>>

async function startSite(sandbox: NodeSandbox, name: string, tls: TestCertificate) {
  const [p2p = 0, http = 0, tokens, monitor] = await freePorts(4)
  const seed = `127.0.0.1:${tokens}`
  const args = ['--tls-cert', tls.certFile, '--tls-key', tls.keyFile, '--client-listen', seed]
  args.push('--monitor', `127.0.0.1:${monitor}`)
  const options = { name, args, nodes: 1, partitions: 4, portsOf: () => ({ p2p, http }) }
  const cluster = await sandbox.cluster(options).start()
  const url = `https://127.0.0.1:${http}`
  const statusAt = async (base: string) => (await fetch(`${base}/readyz/writable`)).status
  const probe = () => Promise.all([url, `http://127.0.0.1:${monitor}`].map(statusAt))
  return { cluster, seed, url, socket: `wss://127.0.0.1:${http}`, probe }
}

/** A producer, a worker, a watch and a leader. Each connects again as the manual says. */
class Shop {
  readonly acknowledged: number[] = []
  readonly watched = new Set<string>()
  readonly tokens: number[] = []
  readonly connections: Record<string, number> = {}
  readonly #clients = new Set<KeyMesh>()
  readonly #programs: Promise<void>[]
  readonly #ordering = new AbortController()
  #orders = 0

  constructor(sites: readonly Site[], token: string) {
    const ports = { token, timeout: READY_MS_MAX, seeds: sites.map(({ seed }) => seed) }
    const sockets = { ...ports, token: () => token, seeds: sites.map(({ socket }) => socket) }
    this.#programs = [
      this.#run('producer', ports, (kv) => this.#order(kv)),
      this.#run('worker', sockets, (kv) => this.#charge(kv)),
      this.#run('watch', sockets, (kv) => this.#watch(kv)),
      this.#run('leader', ports, (kv) => this.#lead(kv))
    ]
  }

  /** Waits until each program has connected that often, and new orders have passed through all. */
  async works(times: number): Promise<void> {
    await expect.poll(() => Object.values(this.connections), POLL).toEqual(Array(4).fill(times))
    const next = this.acknowledged.length + 5
    await expect.poll(() => this.watched.has(`paid/${this.acknowledged[next]}`), POLL).toBe(true)
    await expect.poll(() => this.tokens.length, POLL).toBe(times)
  }

  async stopOrders(): Promise<void> {
    this.#ordering.abort()
    await this.#programs[0]
  }

  async close(): Promise<void> {
    this.#ordering.abort()
    await Promise.all([...this.#clients].map((kv) => kv.close()))
    await Promise.all(this.#programs)
  }

  async #run(name: string, options: ConnectOptions, work: (kv: KeyMesh) => Promise<void>) {
    for (;;) {
      await using kv = await connect(options)
      this.#clients.add(kv)
      this.connections[name] = (this.connections[name] ?? 0) + 1
      try {
        return await work(kv.namespace('shop/'))
      } catch (error) {
        if (!hasCode(error, 'wrong_cluster')) throw error
      }
    }
  }

  async #order(kv: KeyMesh): Promise<void> {
    while (!this.#ordering.signal.aborted) {
      const order = ++this.#orders
      try {
        await place(kv, order)
        this.acknowledged.push(order)
      } catch (error) {
        if (!isTemporary(error)) throw error
      }
      await kv.runtime.sleep(ORDER_PAUSE_MS)
    }
  }

  #charge(kv: KeyMesh): Promise<void> {
    return queue<number>(kv, 'charges').work({ onError: () => {} }, (job) =>
      job.complete((tx) => {
        tx.increment(`paid/${job.value}`, job.value)
        tx.increment('revenue', job.value)
      })
    )
  }

  async #watch(kv: KeyMesh): Promise<void> {
    for await (const event of kv.watch({ prefix: 'paid/', initial: true })) {
      if (event.type === 'reset') this.watched.clear()
      if (event.type === 'put') this.watched.add(event.key)
    }
  }

  #lead(kv: KeyMesh): Promise<void> {
    return hold(kv, 'leader', { ttl: 20_000 }, ({ token, signal }) => {
      this.tokens.push(token)
      return new Promise((resolve) => signal.addEventListener('abort', resolve))
    })
  }
}

const place = (kv: KeyMesh, order: number) =>
  kv.transaction((tx) => {
    tx.put(`order/${order}`, order)
    return Promise.resolve(queue<number>(kv, 'charges').add(tx, order))
  })

async function prepare() {
  const sandbox = new NodeSandbox()
  onTestFinished(() => sandbox[Symbol.asyncDispose]())
  const [tls, trusted] = [createCertificate(sandbox.directory, 'sites'), getCACertificates()]
  setDefaultCACertificates([tls.cert])
  onTestFinished(() => setDefaultCACertificates(trusted))
  const east = await startSite(sandbox, 'east', tls)
  const west = await startSite(sandbox, 'west', tls)
  const setUp = async (line: string) => (await east.cluster.run(...line.split(' '))).trim()
  const file = (name: string): string => join(sandbox.directory, name)
  await setUp('cluster set history 1h')
  await setUp('role add admin --admin')
  await setUp('role add shop --read shop/ --write shop/ --lock shop/')
  writeFileSync(file('root'), await setUp('user add root --role admin'), { mode: 0o600 })
  const token = await setUp('user add shop --role shop')
  const start = (line: string) => new Command(`${line} --timeout 30s`, {})
  const admin = (line: string, { seed }: Site) =>
    start(`${line} --seed ${seed} --token-file ${file('root')}`)
  const first = `standby follow --seed ${west.cluster.seeds[0]} --from ${east.cluster.seeds[0]}`
  const copier = await following(start(first))
  await admin('status', west).exits()
  await copier.stop('SIGTERM')
  await Promise.all([east, west].map((site) => admin('auth enable', site).exits()))
  const follow = (standby: Site, source: Site, more = '') =>
    following(admin(`standby follow --from ${source.seed}${more}`, standby))
  async function use<T>({ seed }: Site, work: (kv: KeyMesh) => Promise<T>): Promise<T> {
    await using kv = await connect({ seeds: seed, token, timeout: READY_MS_MAX })
    return await work(kv.namespace('shop/'))
  }
  return { east, west, token, file, admin, follow, use }
}

async function following(copier: Command): Promise<Command> {
  await copier.until(() => copier.output.includes('following;'))
  return copier
}

async function expectSource(source: Site, standby: Site): Promise<void> {
  expect([...(await source.probe()), ...(await standby.probe())]).toEqual([200, 200, 503, 503])
}

async function audit(kv: KeyMesh, shop: Shop): Promise<void> {
  const valuesOf = async (prefix: string) =>
    (await toArray(kv.scan<number>({ prefix }))).map(({ value }) => value)
  const orders = await valuesOf('order/')
  await expect.poll(() => shop.watched, POLL).toEqual(new Set(orders.map((it) => `paid/${it}`)))
  expect(orders).toEqual(expect.arrayContaining(shop.acknowledged))
  expect(orders).not.toContain(-1)
  expect(await valuesOf('paid/')).toEqual(orders)
  expect(await kv.get('revenue')).toBe(orders.reduce((sum, order) => sum + order))
  expect(await queue(kv, 'charges').counts()).toMatchObject({ pending: 0, dead: 0 })
  expect(shop.tokens).toEqual([...new Set(shop.tokens)].sort((a, b) => a - b))
}

test('programs run through a rehearsal, a loss and the way back', {
  timeout: 10 * READY_MS_MAX
}, async () => {
  const { east, west, token, file, admin, follow, use } = await prepare()
  await follow(west, east)
  const shop = new Shop([west, east], token)
  onTestFinished(() => shop.close())
  await shop.works(1)
  await expectSource(east, west)

  await admin('standby promote --yes', west).exits()
  await use(west, (kv) => place(kv, -1))
  await expect(connect({ token, seeds: [east.socket, west.socket] })).rejects.toThrow(
    'two clusters'
  )
  const copier = await follow(west, east, ` --after-rehearsal --yes --unsent ${file('rehearsal')}`)
  await expectSource(east, west)

  await copier.stop('SIGKILL')
  await shop.works(1)
  await east.cluster.kill(0)
  await admin('standby promote --yes', west).exits()
  await shop.works(2)

  await east.cluster.restart(0)
  await follow(east, west, ` --yes --unsent ${file('unsent')}`)
  await expectSource(west, east)
  const unsent = [...readFileSync(file('unsent'), 'utf8').matchAll(/"shop\/order\/(\d+)"/g)]
  expect(unsent).not.toEqual([])
  await use(west, (kv) => Promise.all(unsent.map(([, order]) => place(kv, Number(order)))))
  await shop.works(2)

  await admin(`standby switch --yes --from ${west.seed}`, east).exits()
  await expectSource(east, west)
  const headers = { authorization: `Bearer ${token}` }
  for (const path of ['kv/shop/revenue', 'kv?prefix=shop/', 'watch?prefix=shop/'])
    expect(await (await fetch(`${west.url}/v1/${path}`, { headers })).text()).toContain(
      'wrong_cluster'
    )
  await follow(west, east)
  await shop.works(3)
  await shop.stopOrders()
  await use(east, (kv) => audit(kv, shop))
  await admin(`standby verify --from ${east.seed}`, west).exits()
})
