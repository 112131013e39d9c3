import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type {
  Channel,
  DialFailure,
  Link,
  PeerId,
  Transport,
  TransportHandlers
} from '../../../src/base/transport/transport.ts'

/** The environment of a transport test: real sockets or the simulated network. */
export interface TransportFixture {
  /** Creates a transport without starting it. Pass `self` to restart an earlier peer. */
  open(role: 'node' | 'client', self?: string): Promise<Transport>
  /** Resolves when `condition` is true; rejects after a generous timeout. */
  until(condition: () => boolean, description: string): Promise<void>
  /** Waits long enough for all exchanges in flight to finish. */
  settle(): Promise<void>
  /** An address without a listener. */
  readonly deadAddress: string
  close(): Promise<void>
}

export interface Received {
  readonly peer: PeerId
  readonly channel: Channel
  readonly frame: Uint8Array
}

/** Transport handlers that record every event and check the order of events. */
export class Recorder implements TransportHandlers {
  readonly transport: Transport
  readonly frames: Received[] = []
  readonly downs: { readonly peer: PeerId; readonly reason: string }[] = []
  readonly failures: { readonly address: string; readonly failure: DialFailure }[] = []
  readonly ups: Link[] = []
  readonly drains: PeerId[] = []
  readonly answers: { readonly address: string; readonly peer: PeerId }[] = []
  readonly links = new Map<PeerId, Link>()
  /** Violations of the Transport contract. */
  readonly violations: string[] = []
  onFrame: (received: Received) => void = () => {}
  /** Builds the hello from the peer's hello, which is 'nobody' when this side dials. */
  helloTo: (theirs: string) => string

  constructor(transport: Transport, hello: string) {
    this.transport = transport
    this.helloTo = () => hello
    transport.start(this)
  }

  hello(theirs?: Uint8Array): Uint8Array {
    return utf8(this.helloTo(theirs === undefined ? 'nobody' : (utf8Text(theirs) ?? 'garbage')))
  }

  up(link: Link): void {
    if (this.links.has(link.peer)) this.violations.push(`second link to ${link.peer}`)
    this.links.set(link.peer, link)
    this.ups.push(link)
  }

  frame(peer: PeerId, frame: Uint8Array, channel: Channel): void {
    if (!this.links.has(peer)) this.violations.push(`a frame without a link from ${peer}`)
    const received = { peer, frame, channel }
    this.frames.push(received)
    this.onFrame(received)
  }

  drained(peer: PeerId): void {
    this.drains.push(peer)
  }

  down(peer: PeerId, reason: string): void {
    if (!this.links.delete(peer)) this.violations.push(`down without a link to ${peer}`)
    this.downs.push({ peer, reason })
  }

  dialFailed(address: string, failure: DialFailure): void {
    this.failures.push({ address, failure })
  }

  answered(address: string, peer: PeerId): void {
    this.answers.push({ address, peer })
  }

  helloOf(peer: PeerId): string | undefined {
    const link = this.links.get(peer)
    return link === undefined ? undefined : utf8Text(link.hello)
  }

  texts(): (string | undefined)[] {
    return this.frames.map(({ frame }) => utf8Text(frame))
  }

  address(): string {
    const [address] = this.transport.addresses()
    if (address === undefined) throw new Error('the transport has no listen address')
    return address
  }
}
