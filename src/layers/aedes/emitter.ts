import { setImmediate } from 'node:timers'
import { Qlobber } from 'qlobber'
import { errorCode } from '../../base/platform/errors.ts'
import { shareClasses } from '../../base/platform/package-copies.ts'
import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import { TTL_MS_MAX } from '../../base/protocol/limits.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import { checkLifetime, checkNames } from '../../client/calls/arguments.ts'
import { type Announcements, NEW_CLIENTS } from './announcements.ts'
import type { Emitter, EmitterOptions, Listener, Message } from './api.ts'
import type { Broker } from './broker.ts'
import { decodeMessage, encodeMessage } from './layout.ts'
import { MessageLog } from './message-log.ts'
import { PublishOrder } from './publish-order.ts'
import { Store } from './store.ts'
import { Subscribers } from './subscribers.ts'
import { checkTopic, MQTT_SYNTAX } from './topics.ts'

const SYNTAX_OPTIONS = ['separator', 'wildcardOne', 'wildcardSome', 'matchEmptyLevels']
const RETENTION_MS_MIN = 1_000
const RETENTION_MS_DEFAULT = 120_000
/**
 * While listeners are handling this many bytes of messages, further messages wait in the cluster.
 */
const HANDLING_BYTES_MAX = 16 * 1024 * 1024

type Done = (error?: Error) => void

interface Observer {
  /** Whether a low disk must refuse the message. */
  addsData(message: Message): boolean
  /** Called when the message log has taken a message, or has failed to. */
  onStored(message: Message, error: Error | undefined): void
  onClosed(): void
}

interface Emitted {
  readonly message: Message
  readonly encoded: Uint8Array
  readonly number: number
  readonly done: Done | undefined
  readonly onRevision: ((revision: number) => void) | undefined
}

/** Passes each message to the local listeners and, through the message log, to other emitters. */
export class ClusterEmitter implements Emitter {
  readonly ready: Promise<void>
  readonly prefix: string
  readonly subscribers = new Subscribers()
  current = 0
  closed = false
  readonly #log: MessageLog
  readonly #listeners
  readonly #separator: string
  readonly #whenClosed = Promise.withResolvers<void>()
  readonly #admitted = new WeakSet<object>()
  #broker: Broker | undefined
  #observer: Observer | undefined
  #order: PublishOrder | undefined
  #announcements: Announcements | undefined
  /** The listener that aedes has added for NEW_CLIENTS. */
  #closeMovedClient: Listener | undefined
  #waiting: Emitted[] = []
  #waitingBytes = 0
  #unstored = 0
  #handlingBytes = 0
  #onHandled: (() => void) | undefined
  #isReady = false
  #isScheduled = false
  #isClosing = false
  #error: Error | undefined

  constructor(kv: KeyMesh, options: EmitterOptions) {
    checkNames(options, ['prefix', 'timeout', 'retention', ...SYNTAX_OPTIONS])
    const retentionMs = checkLifetime(options.retention, 'retention', RETENTION_MS_MIN, TTL_MS_MAX)
    const store = new Store(kv, options)
    this.prefix = store.prefix
    this.#separator = options.separator ?? MQTT_SYNTAX.separator
    this.#listeners = new Qlobber<Listener>({
      separator: this.#separator,
      wildcard_one: options.wildcardOne ?? MQTT_SYNTAX.wildcard_one,
      wildcard_some: options.wildcardSome ?? MQTT_SYNTAX.wildcard_some,
      match_empty_levels: options.matchEmptyLevels ?? MQTT_SYNTAX.match_empty_levels
    })
    this.#log = new MessageLog(store, retentionMs ?? RETENTION_MS_DEFAULT, {
      receive: (messages, revision) => this.#receive(messages, revision),
      onGap: () => this.#disconnectSessions(),
      fail: (error) => this.#fail(error as Error)
    })
    this.ready = this.#log.open()
    const start = (): void => {
      this.#isReady = true
      this.#schedule()
    }
    this.ready.then(start, (error) => this.#stop(error))
  }

  /**
   * Connects this emitter to its broker. The persistence object calls this, because aedes does not
   * pass the broker to the emitter.
   */
  attach(broker: Broker, announcements: Announcements, observer: Observer): PublishOrder {
    if (this.#broker)
      throw invalid('the emitter is already used by another broker; create one emitter per broker')
    this.#broker = broker
    this.#announcements = announcements
    this.#observer = observer
    broker.on?.('subscribe', (added, connection) => {
      const filters = added.map(({ topic }) => topic)
      this.subscribers.add(connection, filters)
    })
    this.#order = new PublishOrder(broker, () => this.#schedule())
    void this.#whenClosed.promise.then(observer.onClosed)
    return this.#order
  }

  on(filter: string, listener: Listener, done?: Done): this {
    if (typeof listener !== 'function') throw invalid('the listener must be a function')
    this.#listeners.add(checkTopic(filter, this.#separator), listener)
    if (this.#broker && filter === NEW_CLIENTS) this.#closeMovedClient ??= listener
    if (done) this.ready.then(() => done(), done)
    return this
  }

  removeListener(filter: string, listener: Listener | undefined, done?: () => void): this {
    this.#listeners.remove(filter, listener)
    if (done) setImmediate(done)
    return this
  }

  removeAllListeners(filter: string, done?: () => void): this {
    return this.removeListener(filter, undefined, done)
  }

  /**
   * Throws if `emit` would refuse the message now. Otherwise it will not refuse it as overloaded.
   */
  admit(message: object): void {
    if (this.#error) throw this.#error
    this.#log.checkCapacity(this.#waitingBytes + encodeMessage(message).length)
    this.#admitted.add(message)
  }

  emit(message: Message, done?: Done): this {
    try {
      if (this.#error) throw this.#error
      checkTopic(message?.topic, this.#separator)
      const number = this.#order?.numberOf(message) ?? 0
      const encoded = encodeMessage(message)
      if (!this.#admitted.has(message)) this.#log.checkCapacity(this.#waitingBytes + encoded.length)
      const onRevision = this.#announcements?.onEmit(message)
      this.#waiting.push({ message, encoded, number, done, onRevision })
      this.#waitingBytes += encoded.length
      this.#schedule()
    } catch (error) {
      if (done) setImmediate(done, error as Error)
      else if (!this.closed) throw error
    }
    return this
  }

  close(done?: () => void): this {
    this.#isClosing = true
    // Keep accepting messages while writes are pending. A closing broker first stores its clients'
    // wills and then emits them.
    if (this.#order?.isIdle !== false) this.#refuseMessages()
    void this.#whenClosed.promise.then(done)
    this.#schedule()
    return this
  }

  #refuseMessages(): void {
    this.closed = true
    this.#error ??= errorOf(failure('closed', 'the emitter is closed'))
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    setImmediate(() => {
      this.#isScheduled = false
      if (this.#isReady) this.#flush()
      if (!this.#isClosing || this.#order?.isIdle === false) return
      this.#refuseMessages()
      if (this.#waiting.length + this.#unstored > 0) return
      this.#log.close()
      this.#whenClosed.resolve()
    })
  }

  #flush(): void {
    const limit = this.#order?.takeLimit() ?? Number.POSITIVE_INFINITY
    const due = this.#waiting.filter(({ number }) => number < limit)
    this.#waiting = this.#waiting.filter(({ number }) => number >= limit)
    for (const emitted of due.sort((a, b) => a.number - b.number)) this.#send(emitted)
  }

  #send({ message, encoded, done, onRevision }: Emitted): void {
    let steps = 2
    let failed: Error | undefined
    const step = (): void => {
      if (--steps === 0) done?.(failed)
    }
    const onStored = (revision: number, error?: Error): void => {
      failed = error
      onRevision?.(revision)
      this.#observer?.onStored(message, error)
      if (--this.#unstored === 0 && this.#isClosing) this.#schedule()
      step()
    }
    this.#waitingBytes -= encoded.length
    this.#unstored++
    const addsData = this.#observer?.addsData(message) ?? true
    this.#log.append(encoded, addsData).then(onStored, (error) => onStored(0, error))
    this.#dispatch(message, step)
  }

  async #receive(messages: readonly Uint8Array[], revision: number): Promise<void> {
    for (const encoded of messages) {
      while (this.#handlingBytes > HANDLING_BYTES_MAX) {
        await new Promise<void>((resolve) => {
          this.#onHandled = resolve
        })
      }
      const message = decodeMessage<Message>(encoded)
      const connection = this.#announcements?.connectionNamedBy(message)
      const isOutdated = connection && (await this.#announcements?.isNewer(connection, revision))
      if (this.closed) return
      const { length } = encoded
      this.#handlingBytes += length
      const onHandled = (): void => {
        this.#handlingBytes -= length
        this.#onHandled?.()
        this.#onHandled = undefined
      }
      this.#dispatch(message, onHandled, isOutdated ? this.#closeMovedClient : undefined)
    }
  }

  #dispatch(message: Message, done: () => void, skipped?: Listener): void {
    const matching = this.#listeners.match(message.topic).filter((one) => one !== skipped)
    const listeners = this.subscribers.select(matching, message)
    let left = listeners.length + 1
    const handled = (): void => {
      if (--left !== 0) return
      this.current--
      done()
    }
    this.current++
    for (const listener of listeners) listener.call(this, message, handled)
    handled()
  }

  /**
   * Disconnects the clients with persistent sessions. When they reconnect, their queues supply the
   * messages that they missed.
   */
  #disconnectSessions(): void {
    for (const client of Object.values(this.#broker?.clients ?? {})) {
      if (!client.clean) client.close()
    }
  }

  #stop(error: Error): void {
    this.#error = error
    for (const { done, onRevision } of this.#waiting.splice(0)) {
      onRevision?.(0)
      done?.(error)
    }
    this.#schedule()
  }

  /**
   * Stops the emitter. Unless the error is `closed`, emits it on the broker, or throws it if there
   * is no broker to report to.
   */
  #fail(error: Error): void {
    this.#stop(error)
    if (errorCode(error) === 'closed') return
    if (this.#broker?.emit === undefined) throw error
    this.#broker.emit('error', error)
  }
}

shareClasses({ ClusterEmitter })
