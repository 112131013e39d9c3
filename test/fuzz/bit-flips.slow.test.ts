import * as fc from 'fast-check'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { utf8 } from '../../src/base/protocol/bytes.ts'
import { scaled } from '../scale.ts'
import { type Libp2pFixture, libp2pFixture, until } from '../support/transport/libp2p-fixture.ts'
import { type TcpProxy, tcpProxy } from '../support/transport/tcp-proxy.ts'
import { Recorder } from '../support/transport/transport-harness.ts'

/**
 * Flips one bit between two transports, during or after the handshake. The connection may close,
 * but no exception may escape and the next dial must succeed.
 */
let fixture: Libp2pFixture
let node: Recorder
let proxy: TcpProxy
let damage: { direction: 'in' | 'out'; offset: number } | undefined
const unexpected: unknown[] = []
const onUnexpected = (error: unknown): void => void unexpected.push(error)

beforeEach(async () => {
  process.on('uncaughtException', onUnexpected)
  process.on('unhandledRejection', onUnexpected)
  fixture = await libp2pFixture()
  node = new Recorder(await fixture.openWith({ bounds: { acceptTimeoutMs: 300 } }), 'node')
  proxy = await tcpProxy(node.address(), () => {
    const plan = damage
    damage = undefined
    return [bitFlipper(plan, 'in'), bitFlipper(plan, 'out')]
  })
})

afterEach(async () => {
  await fixture.close()
  proxy.close()
  process.off('uncaughtException', onUnexpected)
  process.off('unhandledRejection', onUnexpected)
})

/** Returns a transform that flips the planned bit if the plan is for `direction`. */
function bitFlipper(plan: typeof damage, direction: 'in' | 'out'): (bytes: Buffer) => Uint8Array {
  let passed = 0
  return (bytes) => {
    const at = (plan?.offset ?? -1) - passed
    passed += bytes.length
    const copy = Uint8Array.from(bytes)
    if (plan?.direction === direction && at >= 0 && at < copy.length) copy[at] = (copy[at] ?? 0) ^ 1
    return copy
  }
}

test('a flipped bit affects only its own connection', async () => {
  const { address } = proxy
  const cases = fc.record({
    role: fc.constantFrom('node' as const, 'client' as const),
    direction: fc.constantFrom('in' as const, 'out' as const),
    offset: fc.integer({ min: 0, max: 1_600 })
  })
  await fc.assert(
    fc.property(cases, async ({ role, direction, offset }) => {
      const bounds = { helloTimeoutMs: 300, upgradeTimeoutMs: 300 }
      const peer = new Recorder(await fixture.openWith({ role, bounds }), role)
      damage = { direction, offset }
      const redial = setInterval(() => peer.transport.dial(address), 20)
      try {
        for (let i = 0; i < 12; i++) {
          const before = node.frames.length
          // A frame can be lost when its link closes, so send until one arrives.
          await until(() => {
            if (node.frames.length > before) return true
            peer.transport.send(node.transport.self, [utf8(`frame ${i}`)])
            return false
          }, `frame ${i} of a ${role}, bit at ${offset} ${direction}`)
        }
      } finally {
        clearInterval(redial)
      }
      peer.transport.stop(() => undefined)
      await until(() => node.links.size === 0, 'the link to close')
    }),
    { numRuns: scaled(6, 25), seed: 14 }
  )
  expect(unexpected).toEqual([])
  expect(node.violations).toEqual([])
})
