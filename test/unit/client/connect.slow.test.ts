import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { expect, test } from 'vitest'
import { formatToken } from '../../../src/client/auth/token.ts'
import { connect } from '../../../src/client/index.ts'
import { tokenOf } from '../../support/server/users.ts'

const DEAD_ADDRESS = '/ip4/127.0.0.1/tcp/1'

test('without a node, connect times out and names the seed', async () => {
  const start = performance.now()
  const failed = { code: 'unavailable', outcome: 'not_applied', retryable: true }
  const message = expect.stringContaining(DEAD_ADDRESS)
  await expect(connect({ seeds: DEAD_ADDRESS, timeout: 300 })).rejects.toMatchObject({
    ...failed,
    message
  })
  expect(performance.now() - start).toBeLessThan(3_000)
})

test('the time of a token function counts towards the timeout', async () => {
  const stop = new AbortController()
  const options = { seeds: DEAD_ADDRESS, signal: stop.signal }
  const token = formatToken(tokenOf('ada'))
  const slowToken = () => connect({ ...options, timeout: 800 }).then(String, () => token)
  const first = Promise.race([
    connect({ ...options, token: slowToken, timeout: 1_000 }),
    connect({ ...options, token, timeout: 1_700 })
  ])
  await expect(first.finally(() => stop.abort())).rejects.toThrow(' 1000 ms')
})

test('the stack of the error names the caller', async () => {
  async function startApplication(): Promise<void> {
    await connect({ seeds: DEAD_ADDRESS, wait: false })
  }
  expect(await startApplication().catch(({ stack }) => stack)).toContain('startApplication')
})

test('the error lists every seed with its failure', async () => {
  const silent = createServer(() => {}).listen(0, '127.0.0.1')
  await once(silent, 'listening')
  const { port } = silent.address() as AddressInfo
  const mute = `/ip4/127.0.0.1/tcp/${port}`
  const start = performance.now()
  const failed = connect({ seeds: `${DEAD_ADDRESS}, ${mute},`, timeout: 500 })
  await expect(failed).rejects.toThrow(`${DEAD_ADDRESS}: refused`)
  await expect(failed).rejects.toThrow(`${mute}: no answer yet`)
  expect(performance.now() - start).toBeLessThan(5_000)
  silent.close()
})

test('an abort before or during connect rejects with its reason', async () => {
  const reason = new Error('enough')
  const early = { seeds: DEAD_ADDRESS, signal: AbortSignal.abort(reason) }
  await expect(connect(early)).rejects.toBe(reason)
  const controller = new AbortController()
  const trying = connect({ seeds: DEAD_ADDRESS, signal: controller.signal })
  controller.abort(reason)
  await expect(trying).rejects.toBe(reason)
})

test('invalid options are rejected before dialling', async () => {
  const wrong = <T>(value: unknown): T => value as T
  const refused = { code: 'invalid_argument' }
  await expect(connect({ seeds: [] })).rejects.toMatchObject(refused)
  await expect(connect({ seeds: 'localhost' })).rejects.toMatchObject(refused)
  await expect(connect({ clusterKey: 'short' })).rejects.toMatchObject(refused)
  await expect(connect({ clusterKey: new Uint8Array(31) })).rejects.toMatchObject(refused)
  await expect(connect({ timeout: -1 })).rejects.toMatchObject(refused)
  await expect(connect(wrong({ consistency: 'weak' }))).rejects.toMatchObject(refused)
  await expect(connect(wrong({ timeOut: 100 }))).rejects.toMatchObject(refused)
  await expect(connect(wrong({ clusterkey: '0'.repeat(64) }))).rejects.toMatchObject({
    ...refused,
    message: expect.stringContaining('clusterKey')
  })
  for (const odd of [null, 7, {}, [7]]) {
    await expect(connect(wrong({ seeds: odd }))).rejects.toMatchObject(refused)
  }
  for (const codec of [null, {}, { encode: () => new Uint8Array() }, 'json']) {
    await expect(connect(wrong({ codec }))).rejects.toMatchObject(refused)
  }
  const unlike = ['/ip4/127.0.0.1', '/ip4/999.1.1.1/tcp/1', '/foo/bar', '/ip4/127.0.0.1/tcp/99999']
  const others = ['/ip4/127.0.0.1/udp/5', `${DEAD_ADDRESS}/p2p/zzz`, '/ip4/127.0.0.1/tcp/0']
  for (const seeds of [...unlike, ...others]) {
    const message = expect.stringContaining(seeds)
    await expect(connect({ seeds: [DEAD_ADDRESS, seeds] })).rejects.toMatchObject({
      ...refused,
      message
    })
  }
  for (const clusterKey of ['0'.repeat(63), '0'.repeat(66), `${'0'.repeat(63)}g`, 7, []]) {
    await expect(connect(wrong({ clusterKey }))).rejects.toMatchObject(refused)
  }
  await expect(connect(wrong(null))).rejects.toMatchObject(refused)
})

test('a timeout of the wrong type is not reported as out of range', async () => {
  await expect(connect({ timeout: '1000' as never })).rejects.toThrow(
    'must be a number, not "1000"'
  )
})

test('a cluster key may end with the newline of its file', async () => {
  const options = { seeds: DEAD_ADDRESS, clusterKey: `${'ab'.repeat(32)}\n` }
  const signal = AbortSignal.abort('options are valid')
  await expect(connect({ ...options, signal })).rejects.toBe(signal.reason)
})
