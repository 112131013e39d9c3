import type { CreateListenerOptions, Listener, MultiaddrConnection } from '@libp2p/interface'
import type { tcp } from '@libp2p/tcp'
import { type ListenFailure, listenFailureOf } from '../errors.ts'

export type TcpFactory = ReturnType<typeof tcp>
type Upgrader = CreateListenerOptions['upgrader']

interface TcpObserver {
  /** Called for each inbound and outbound connection, before Noise and yamux are set up. */
  connection(connection: MultiaddrConnection): void
  listener(listener: Listener): void
}

const WILDCARD = /^\/(ip4\/0\.0\.0\.0|ip6\/::)\//
const LOOPBACK = /^\/(ip4\/127\.|ip6\/::1\/)/

/** Wraps the TCP transport so that `observer` gets connections and listeners before libp2p does. */
export function observedTcp(factory: TcpFactory, observer: TcpObserver): TcpFactory {
  const observed = (upgrader: Upgrader): Upgrader => {
    const derived: Upgrader = Object.create(upgrader)
    derived.upgradeInbound = (connection, options) => {
      observer.connection(connection)
      return upgrader.upgradeInbound(connection, options)
    }
    derived.upgradeOutbound = (connection, options) => {
      observer.connection(connection)
      return upgrader.upgradeOutbound(connection, options)
    }
    return derived
  }
  return (components) => {
    const transport = factory(components)
    const dial = transport.dial.bind(transport)
    const createListener = transport.createListener.bind(transport)
    transport.dial = (address, options) => {
      return dial(address, { ...options, upgrader: observed(options.upgrader) })
    }
    transport.createListener = (options) => {
      // Without `exclusive`, the workers of `node:cluster` would share the port.
      const own = { ...options, upgrader: observed(options.upgrader), exclusive: true }
      const listener = createListener(own)
      observer.listener(listener)
      return listener
    }
    return transport
  }
}

export class Listeners {
  readonly failures: ListenFailure[] = []
  readonly #open: (readonly [listener: Pick<Listener, 'getAddrs'>, configured: string])[] = []

  add(listener: Pick<Listener, 'getAddrs' | 'listen'>): void {
    const listen = listener.listen.bind(listener)
    listener.listen = async (address) => {
      try {
        await listen(address)
        this.#open.push([listener, address.toString()])
      } catch (error) {
        this.failures.push(listenFailureOf(address.toString(), error))
        throw error
      }
    }
  }

  /**
   * The addresses to advertise. A wildcard expands to all current addresses of the machine. Its
   * loopback addresses are omitted unless there are no others, because a remote peer would dial its
   * own machine and could conclude that this node is down.
   */
  get addresses(): readonly string[] {
    const all = this.#open.flatMap(([listener, configured]) =>
      listener.getAddrs().map((address) => {
        const text = address.toString()
        return { text, isFallback: WILDCARD.test(configured) && LOOPBACK.test(text) }
      })
    )
    const announced = all.filter(({ isFallback }) => !isFallback)
    return [...new Set((announced.length > 0 ? announced : all).map(({ text }) => text))]
  }
}
