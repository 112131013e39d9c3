import { execFileSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { CALLERS, type Endpoint, type Network } from '../../cluster/network.ts'

const BRIDGE = 'hub'
const P2P_PORT = 7101
const HTTP_PORT = 8101
/** An unassigned MAC address. Packets sent to it are dropped silently. */
const UNASSIGNED_MAC = '02:00:00:00:00:fe'

/**
 * Connects one network namespace per node to a bridge. To block one direction silently, the
 * sender's ARP entry for the receiver is set to an unassigned MAC address. This process must run in
 * its own namespaces (isolation.ts), so that nothing remains when it exits.
 */
export class Namespaces implements Network {
  readonly kind = 'namespaces'
  readonly canBlockCallers = true
  readonly #nodes: number
  readonly #blocked = new Set<string>()

  constructor(nodes: number) {
    this.#nodes = nodes
    prepareBridge()
    for (let node = 0; node < nodes; node++) this.#add(node)
    for (const from of this.#parties()) {
      for (const to of this.#parties()) if (from !== to) setArpEntry(from, to, macAddress(to))
    }
  }

  endpoint(node: number): Endpoint {
    const listen = `/ip4/${address(node)}/tcp/${P2P_PORT}`
    const launcher = ['ip', 'netns', 'exec', name(node)]
    return { listen, announce: listen, http: `${address(node)}:${HTTP_PORT}`, launcher }
  }

  block(from: number, to: number): void {
    this.#blocked.add(`${from} ${to}`)
    setArpEntry(from, to, UNASSIGNED_MAC)
  }

  heal(): void {
    for (const cut of this.#blocked) {
      const [from = 0, to = 0] = cut.split(' ').map(Number)
      setArpEntry(from, to, macAddress(to))
    }
    this.#blocked.clear()
  }

  reset(): boolean {
    return false
  }

  close(): void {
    for (let node = 0; node < this.#nodes; node++) {
      // Deleting the namespace would also delete the link, but asynchronously.
      ip('link', 'del', port(node))
      ip('netns', 'del', name(node))
    }
  }

  #parties(): number[] {
    return [CALLERS, ...Array.from({ length: this.#nodes }, (_, node) => node)]
  }

  #add(node: number): void {
    ip('netns', 'add', name(node))
    ip('link', 'add', port(node), 'type', 'veth', 'peer', 'name', 'eth0', 'netns', name(node))
    ip('link', 'set', port(node), 'master', BRIDGE, 'up')
    ip('-n', name(node), 'link', 'set', 'lo', 'up')
    ip('-n', name(node), 'link', 'set', 'eth0', 'address', macAddress(node), 'up')
    ip('-n', name(node), 'addr', 'add', `${address(node)}/24`, 'dev', 'eth0')
  }
}

let isPrepared = false

function prepareBridge(): void {
  if (isPrepared) return
  // Namespace names are files. A private mount hides them from other processes.
  mkdirSync('/run/netns', { recursive: true })
  execFileSync('mount', ['-t', 'tmpfs', 'none', '/run/netns'])
  ip('link', 'add', BRIDGE, 'address', macAddress(CALLERS), 'type', 'bridge')
  ip('link', 'set', BRIDGE, 'up')
  ip('addr', 'add', `${address(CALLERS)}/24`, 'dev', BRIDGE)
  isPrepared = true
}

function setArpEntry(from: number, to: number, at: string): void {
  const where = from === CALLERS ? [] : ['-n', name(from)]
  const device = from === CALLERS ? BRIDGE : 'eth0'
  ip(...where, 'neigh', 'replace', address(to), 'lladdr', at, 'dev', device, 'nud', 'permanent')
}

const name = (node: number): string => `node${node}`
const port = (node: number): string => `port${node}`
const address = (party: number): string => `10.77.0.${party + 2}`
const macAddress = (party: number): string => `02:00:00:00:00:${String(party + 2).padStart(2, '0')}`

function ip(...args: readonly string[]): void {
  execFileSync('ip', args, { stdio: ['ignore', 'ignore', 'pipe'] })
}
