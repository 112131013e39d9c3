import { expect, test } from 'vitest'
import {
  generateIdentity,
  isDialable,
  peerIdOf
} from '../../../../../src/base/transport/mesh/libp2p-host.ts'

const ID = '12D3KooWGRUBy4ZcnmYoVHfyxHZFpkA1kFWbLqUCbT6EvhAzGZMk'

test.each([
  '/ip4/127.0.0.1/tcp/7101',
  `/ip4/127.0.0.1/tcp/7101/p2p/${ID}`,
  '/ip6/::1/tcp/1',
  '/ip6zone/eth0/ip6/fe80::1/tcp/7101',
  '/dns4/node.example/tcp/65535',
  '/dns/localhost/tcp/7101'
])('%s', (address) => {
  expect(isDialable(address)).toBe(true)
})

test.each([
  '',
  'localhost:7101',
  '/ip4/127.0.0.1',
  '/tcp/7101',
  '/ip4/999.1.1.1/tcp/1',
  '/ip4/127.0.0.1/tcp/65536',
  '/ip4/127.0.0.1/tcp/0',
  '/ip4/127.0.0.1/tcp/',
  '/ip4/127.0.0.1/udp/7101/quic-v1',
  '/ip4/127.0.0.1/tcp/7101/ws',
  '/ip4/127.0.0.1/tcp/7101/p2p/zzz',
  `/p2p/${ID}`,
  '/foo/bar'
])('%s is not dialable', (address) => {
  expect(isDialable(address)).toBe(false)
})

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
