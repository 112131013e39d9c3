import { expect, test } from 'vitest'
import { generateIdentity, peerIdOf } from '../../../src/transport/libp2p-host.ts'

test('peer ids are stable and unique', async () => {
  const [first, second] = [await generateIdentity(), await generateIdentity()]
  expect(first.length).toBe(68)
  expect(peerIdOf(first)).toMatch(/^12D3KooW[1-9A-Za-z]{44}$/)
  expect(peerIdOf(first.slice())).toBe(peerIdOf(first))
  expect(peerIdOf(second)).not.toBe(peerIdOf(first))
})

test('an invalid private key is rejected', () => {
  expect(() => peerIdOf(new Uint8Array(68))).toThrow()
  expect(() => peerIdOf(new Uint8Array(0))).toThrow()
})
