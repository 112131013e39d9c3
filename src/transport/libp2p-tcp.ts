import type { CreateListenerOptions, Listener, MultiaddrConnection } from '@libp2p/interface'
import type { tcp } from '@libp2p/tcp'
import { type ListenFailure, listenFailureOf } from './errors.ts'

export type TcpFactory = ReturnType<typeof tcp>
type Upgrader = CreateListenerOptions['upgrader']

export interface TcpObserver {
  /** Each connection, either way, as soon as it has a socket and before any layer is above it. */
  connection(connection: MultiaddrConnection): void
  /** Each listener, before it listens. */
  listener(listener: Listener): void
}

/** libp2p's tcp, with somebody who sees what it makes before libp2p does. */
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
      const listener = createListener({ ...options, upgrader: observed(options.upgrader) })
      observer.listener(listener)
      return listener
    }
    return transport
  }
}

const WILDCARD = /^\/(ip4\/0\.0\.0\.0|ip6\/::)\//
const LOOPBACK = /^\/(ip4\/127\.|ip6\/::1\/)/

/** The listeners of one libp2p, and the addresses on which none could be opened. */
export class Listeners {
  readonly failures: ListenFailure[] = []
  /** Those that listen, with their configured addresses. */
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
   * Where others can reach them. A wildcard stands for each address that this machine has now,
   * public ones included; its loopback addresses only if it has no others: on another machine they
   * lead to somebody else, or to nobody, which would look like the end of this process.
   */
  get addresses(): readonly string[] {
    const all = this.#open.flatMap(([listener, configured]) =>
      listener.getAddrs().map((address) => {
        const text = address.toString()
        return { text, isSpare: WILDCARD.test(configured) && LOOPBACK.test(text) }
      })
    )
    const announced = all.filter(({ isSpare: isFallback }) => !isFallback)
    return [...new Set((announced.length > 0 ? announced : all).map(({ text }) => text))]
  }
}
