import { multiaddr } from '@multiformats/multiaddr'
import { expect, test } from 'vitest'
import { Listeners } from '../../../../../src/base/transport/mesh/libp2p-tcp.ts'

async function addressesOf(
  listeners: Readonly<Record<string, readonly string[]>>
): Promise<readonly string[]> {
  const all = new Listeners()
  for (const [configured, own] of Object.entries(listeners)) {
    const listener = { getAddrs: () => own.map((it) => multiaddr(it)), listen: async () => {} }
    all.add(listener)
    await (listener as { listen(address: unknown): Promise<void> }).listen(multiaddr(configured))
  }
  return all.addresses
}

const LOOPBACK = '/ip4/127.0.0.1/tcp/7101'
const PUBLIC = '/ip4/5.78.0.1/tcp/7101'
const PUBLIC6 = '/ip6/2a00::1/tcp/7101'

test('a wildcard expands to the addresses of the machine, public ones included', async () => {
  expect(await addressesOf({ '/ip4/0.0.0.0/tcp/7101': [LOOPBACK, PUBLIC] })).toEqual([PUBLIC])
  expect(await addressesOf({ '/ip6/::/tcp/7101': ['/ip6/::1/tcp/7101', PUBLIC6] })).toEqual([
    PUBLIC6
  ])
})

test('loopback is announced if it was configured, or if there is nothing else', async () => {
  expect(await addressesOf({ '/ip4/0.0.0.0/tcp/7101': [LOOPBACK] })).toEqual([LOOPBACK])
  const both = { [LOOPBACK]: [LOOPBACK], [PUBLIC]: [PUBLIC] }
  expect(await addressesOf(both)).toEqual([LOOPBACK, PUBLIC])
  const mixed = {
    '/ip4/0.0.0.0/tcp/7101': [LOOPBACK, PUBLIC],
    '/ip6/::/tcp/7101': ['/ip6/::1/tcp/7101']
  }
  expect(await addressesOf(mixed)).toEqual([PUBLIC])
})
