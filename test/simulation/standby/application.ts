import type { TransportHandlers } from '../../../src/base/transport/transport.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { runCall } from '../../../src/client/calls/promises.ts'
import { jsonOrText } from '../../../src/client/codecs/codecs.ts'
import { backendOf, openKeyMesh } from '../../../src/client/keymesh.ts'
import type { RouterTransport } from '../../../src/client/routing/calls/types.ts'
import { SiteSelector } from '../../../src/client/routing/links/site-selector.ts'
import { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { addressOf } from '../../../src/testing/simulation/node.ts'
import type { Site } from './sites.ts'

const TIMEOUT_MS = 5_000
/** Both sites have the same names and addresses, so those of the second get this prefix. */
const OTHER = 'other:'

/** Connects like `connect`, with the seeds of both sites. It can only work with `home`. */
export function connectApplication(name: string, home: Site, other?: Site): Promise<KeyMesh> {
  const [own, foreign] = [endpointIn(home, name), other && endpointIn(other, name)]
  const endpointOf = (id: string) => (foreign && id.startsWith(OTHER) ? foreign : own)
  const both: RouterTransport = {
    start: (handlers) => {
      own.start(handlers)
      foreign?.start(withPrefix(handlers))
    },
    dial: (address) => endpointOf(address).dial(address.replace(OTHER, '')),
    send: (peer, parts) => endpointOf(peer).send(peer.replace(OTHER, ''), parts),
    close: (peer, reason) => endpointOf(peer).close(peer.replace(OTHER, ''), reason),
    stop: (done) => own.stop(() => (foreign ? foreign.stop(done) : done()))
  }
  const seeds = [...seedsOf(other).map((seed) => OTHER + seed), ...seedsOf(home)]
  const { clock, timers, random } = own.process
  const options = { seeds, clock, timers, random, timeoutMs: TIMEOUT_MS, isTool: false }
  const sites = new SiteSelector(both, options)
  const router = new RequestRouter({ ...options, transport: sites, siteEvents: sites })
  const defaults = { timeoutMs: TIMEOUT_MS, consistency: 'strong' } as const
  router.startOnDemand()
  return runCall(router, { kind: 'await-map' }, { timeoutMs: Number.POSITIVE_INFINITY }).then(
    () => openKeyMesh(backendOf(router), defaults, jsonOrText()),
    (error) => new Promise((_, reject) => router.close(() => reject(error)))
  )
}

const endpointIn = ({ cluster }: Site, name: string) =>
  cluster.network.endpoint(cluster.sim.spawn(name), name, 'client', '')

const seedsOf = (site?: Site): string[] =>
  site?.cluster.nodes.map(({ name }) => addressOf(name)) ?? []

function withPrefix(handlers: TransportHandlers): TransportHandlers {
  return {
    hello: handlers.hello,
    up: (link) => handlers.up({ ...link, peer: OTHER + link.peer, address: OTHER + link.address }),
    frame: (peer, frame, channel) => handlers.frame(OTHER + peer, frame, channel),
    down: (peer, reason) => handlers.down(OTHER + peer, reason),
    answered: (address, peer) => handlers.answered?.(OTHER + address, OTHER + peer),
    dialFailed: (address, failure) => handlers.dialFailed(OTHER + address, failure)
  }
}
