import type { Cancel } from '../../../base/platform/clock.ts'
import { ABORT_MESSAGES, type AbortReason } from '../../../base/platform/input-budget.ts'
import { GUARANTEED_BYTES } from '../../../base/platform/output-budget.ts'
import type { RedisKey } from '../../../client/redis/key-layout.ts'
import { type Argv, type ByteString, errorReply, type Reply } from '../../../client/redis/reply.ts'
import { commandName } from '../engine/arguments.ts'
import { actionOf, audit, refusalText } from './authorization.ts'
import { Client, type ClientLink, type Request, type ServerState } from './client.ts'
import { ConnectionInput } from './connection-input.ts'
import { CLOSED_SOCKET, type ClientSocket, ConnectionOutput } from './connection-output.ts'
import { checkRequest, replyForError, runForScript, runLocally } from './dispatch.ts'
import { type DisconnectReason, REJECTED } from './metrics.ts'
import { encodeReply } from './reply-encoder.ts'
import { memoryOf, ProtocolError } from './request-parser.ts'
import type { PublishedMessage } from './subscriptions.ts'
import { auditAll, enqueue, isDataOnly, isQueued } from './transactions.ts'

const MIB = 1024 * 1024
/**
 * The limit on commands in flight starts at WINDOW_START, and grows to WINDOW_MAX as replies
 * arrive.
 */
const WINDOW_START = 32
const WINDOW_MAX = 1_024
/**
 * Limits the bytes of the commands in flight and, separately, the expected bytes of their replies.
 */
const WINDOW_BYTES_MAX = 8 * MIB
const COMMANDS_PER_TURN_MAX = 4_096
/**
 * How long buffered commands may still start after their socket has closed. Without a limit, they
 * could run after an outage and overwrite what the client has written since.
 */
const RUN_AFTER_CLOSE_MS_MAX = 10_000

/** A command that the executor has not answered yet. */
interface InFlight {
  readonly request: Request
  /** The commands that an `EXEC` runs. */
  readonly queued: readonly Request[] | undefined
  readonly startedAt: number
  readonly isMuted: boolean
  readonly stopWatchingToken: Cancel | undefined
  bytes: number
  /** The replies to later commands, which must be sent after the reply to this one. */
  laterOutput: ByteString
}

/**
 * Runs the commands of one connection in order, with backpressure. Data commands are pipelined. A
 * command that this node answers itself first waits for all earlier replies, unless it has the flag
 * `fast`.
 */
export class Connection implements ClientLink {
  readonly remoteHost: string
  readonly remotePort: number
  readonly client: Client
  readonly #server: ServerState
  readonly #output: ConnectionOutput
  readonly #input: ConnectionInput
  readonly #inFlight: InFlight[] = []
  #inFlightBytes = 0
  #window = WINDOW_START
  /** A command with `runLocally` that waits until all commands in flight are answered. */
  #waiting: Request | undefined
  /** The memory of `#waiting`, or of the local command that is running. */
  #localBytes = 0
  #blockingEndedAt = Number.NEGATIVE_INFINITY
  #isSuspended = false
  #isScheduled = false
  #hasInputEnded = false
  #state: 'open' | 'quitting' | 'closed' = 'open'
  #cancelCloseTimer: Cancel | undefined

  constructor(id: number, server: ServerState, socket: ClientSocket) {
    this.remoteHost = socket.remoteHost
    this.remotePort = socket.remotePort
    this.#server = server
    this.#output = new ConnectionOutput(server, socket, {
      onReady: () => this.#schedule(),
      onStalled: () => this.disconnect('slow_reader')
    })
    this.client = new Client(id, server, this)
    this.#input = new ConnectionInput(this.#output, {
      client: this.client,
      onReady: () => this.#schedule(),
      onAborted: (reason) => this.#abort(reason)
    })
    this.client.session.flow = this.#output
    this.client.session.protocol = this.client
    this.client.session.runLocally = (argv, done) => runForScript(this.client, argv, done)
  }

  onData(chunk: Buffer): void {
    this.#server.stats.inputBytes.add(chunk.length, this.#server.clock.monotonic())
    if (this.#state !== 'open') return
    this.#input.push(chunk)
    this.#advance()
  }

  onDrain(): void {
    this.#advance()
  }

  /** The client will send nothing more, but may still read the replies. */
  onInputEnd(): void {
    this.#hasInputEnded = true
    this.client.session.onBlocked = () => this.#schedule()
    this.#advance()
  }

  /** As in Redis, the commands that have arrived still run. Their replies are discarded. */
  onClose(): void {
    this.#output.onSocketClosed()
    if (this.#state === 'closed') return
    this.#cancelCloseTimer = this.#server.timers.after(RUN_AFTER_CLOSE_MS_MAX, () =>
      this.disconnect('slow_reader')
    )
    this.onInputEnd()
  }

  #release(): void {
    this.#state = 'closed'
    this.#cancelCloseTimer?.()
    this.#server.clients.delete(this.client.id)
    this.client.session.close()
    this.client.unsubscribeAll()
    this.#input.close()
    for (const command of this.#inFlight) this.#finish(command, undefined)
  }

  push(items: readonly Reply[]): void {
    this.#output.append(encodeReply({ kind: 'push', items }, this.client.isResp3))
    this.#schedule()
  }

  mayRead({ database, key }: RedisKey): boolean {
    const { access, executor } = this.#server
    if (!access.isActive) return true
    const need = { permission: 'read', key: executor.storedKey(database, key) } as const
    return this.client.caller.check([need]) === undefined
  }

  publish(message: PublishedMessage): void {
    if (this.#output.appendMessage(message.encode(this.client.isResp3))) this.#schedule()
    else this.disconnect('slow_reader')
  }

  quit(): void {
    if (this.#state === 'open') this.#state = 'quitting'
    this.#schedule()
  }

  disconnect(reason: DisconnectReason): void {
    // A connection that has ended keeps its socket until the client has read the last replies.
    const { socket } = this.#output
    if (this.#state === 'closed') return socket.destroy()
    this.#countDisconnect(reason)
    this.#release()
    this.#output.onSocketClosed()
    socket.destroy()
  }

  /** Ends the connection for the input budget, and tells the client why if it reads. */
  #abort(reason: AbortReason): void {
    if (this.#state !== 'open' || this.#output.isUnread) return this.disconnect('input_budget')
    this.#countDisconnect('input_budget')
    const reply = errorReply(`ERR ${ABORT_MESSAGES[reason]}`)
    if (this.client.session.isWaiting) this.client.session.unblock(reply)
    else this.#reply(reply)
    this.quit()
  }

  #countDisconnect(reason: DisconnectReason): void {
    const count = ++this.#server.stats.disconnects[reason]
    // Logging only at powers of two keeps a client that reconnects from flooding the log.
    if (Number.isInteger(Math.log2(count))) {
      this.#server.logger.log('warn', 'Redis connection closed', {
        reason,
        address: this.remoteHost,
        count
      })
    }
  }

  get #canStartCommand(): boolean {
    if (this.#state !== 'open' || this.#isSuspended || this.#output.isPaused) return false
    const window = this.#waiting === undefined ? this.#window : 1
    const bytesMax = this.#input.isThrottled ? GUARANTEED_BYTES : WINDOW_BYTES_MAX
    return this.#inFlight.length < window && this.#inFlightBytes < bytesMax
  }

  /** Defers `#advance` to the end of the turn, so that the turn's replies go out in one write. */
  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#server.timers.soon(this.#onTurnEnd)
  }

  readonly #onTurnEnd = (): void => {
    this.#isScheduled = false
    this.#advance()
  }

  #advance(): void {
    let needsInput = false
    for (
      let count = 0;
      count < COMMANDS_PER_TURN_MAX && !needsInput && this.#canStartCommand;
      count++
    ) {
      if (this.client.caller.waitMs > 0) break
      needsInput = !this.#startNext()
    }
    this.#output.flush()
    if (this.#state === 'closed') return
    this.client.session.resume()
    this.#input.update(needsInput, this.#inFlightBytes + this.#localBytes)
    if (!needsInput && this.#canStartCommand) this.#yieldToOthers()
    if (this.#state === 'quitting' || this.#hasInputEnded) this.#endIfDone(needsInput)
  }

  /** Also waits for the user's rate, because Redis clients do not retry a refusal. */
  #yieldToOthers(): void {
    this.#isSuspended = true
    this.#server.timers.after(this.client.caller.throttle()?.retryAfterMs ?? 0, () =>
      this.#resume()
    )
  }

  #resume(): void {
    this.#isSuspended = false
    this.#schedule()
  }

  #endIfDone(needsInput: boolean): void {
    if (this.#state === 'quitting' && this.#output.socket === CLOSED_SOCKET) {
      this.#end()
    } else if (this.#inFlight.length === 0) {
      if (!this.#isSuspended && (needsInput || this.#state === 'quitting')) this.#end()
    } else if (!this.#hasInputEnded) {
      // Cut any blocking command short, but wait for its reply. Closing now could lose an element
      // that it has just popped.
      if (this.client.session.isWaiting) this.client.session.unblock()
    } else if (this.client.session.isWaiting) {
      // End the connection, so that the blocking command does not take an element for a client that
      // may be gone.
      this.#end()
    }
  }

  #end(): void {
    this.#release()
    this.#output.end()
  }

  /** Returns false if the next command has not arrived completely. */
  #startNext(): boolean {
    const { client } = this
    const waiting = this.#waiting
    this.#waiting = undefined
    this.#localBytes = 0
    let argv: Argv | undefined
    try {
      argv = waiting?.argv ?? this.#input.parser.next(!client.needsLogin)
      if (argv === undefined) return false
      if (waiting === undefined && client.caller.rate !== undefined)
        client.caller.charge(1, memoryOf(argv))
      if (isHttp(argv)) this.disconnect('http_request')
      else this.#start(checkRequest(client, argv))
    } catch (error) {
      if (error instanceof ProtocolError) {
        this.#server.stats.disconnects.protocol_error++
        this.#reply(errorReply(`ERR Protocol error: ${error.message}`))
        this.quit()
      } else {
        const reply = replyForError(error)
        this.#reply(reply)
        this.#countRejection(commandName(argv ?? []), reply)
        if (client.transaction !== undefined) client.transaction.hasFailed = true
      }
    }
    return true
  }

  #start(request: Request): void {
    const { client } = this
    const { transaction } = client
    const { command } = request
    client.lastCommand = command.name
    client.lastActiveAt = this.#server.clock.monotonic()
    if (transaction !== undefined && isQueued(request)) {
      this.#reply(enqueue(transaction, request))
    } else if (command.runLocally === undefined) {
      this.#track(request, memoryOf(request.argv), undefined)
      client.session.run(request.database, request.argv, this.#onReply)
    } else if (transaction !== undefined && command.name === 'exec' && isDataOnly(transaction)) {
      client.transaction = undefined
      this.#track(request, memoryOf(request.argv) + transaction.memoryBytes, transaction.requests)
      client.session.exec(
        request.database,
        transaction.requests.map(({ argv }) => argv),
        this.#onReply
      )
    } else if (this.#inFlight.length === 0 || command.flags.includes('fast')) {
      this.#startLocally(request)
    } else {
      this.#waiting = request
      this.#localBytes = memoryOf(request.argv)
    }
  }

  #startLocally(request: Request): void {
    const finish = (reply: Reply | undefined): void => {
      this.#count(request, reply ?? null, this.client.lastActiveAt)
      if (reply !== undefined) this.#reply(reply)
    }
    const queuedBytes = this.client.transaction?.memoryBytes ?? 0
    const result = runLocally(this.client, request)
    if (!(result instanceof Promise)) return finish(result)
    this.#isSuspended = true
    this.#localBytes = memoryOf(request.argv) + queuedBytes
    void result.then((reply) => {
      this.#localBytes = 0
      finish(reply)
      this.#resume()
    })
  }

  #track(request: Request, bytes: number, queued: readonly Request[] | undefined): void {
    const { caller, session, lastActiveAt: startedAt } = this.client
    const stopWatchingToken = request.command.flags.includes('blocking')
      ? caller.onRevoked(actionOf(request), (refusal) => {
          if (this.#inFlight.length > 1 || !session.unblock(errorReply(refusalText(refusal))))
            this.disconnect('revoked')
        })
      : undefined
    const isMuted = this.#takeMuted()
    this.#inFlight.push({
      request,
      queued,
      startedAt,
      isMuted,
      stopWatchingToken,
      bytes,
      laterOutput: ''
    })
    this.#inFlightBytes += bytes
  }

  readonly #onReply = (reply: Reply): void => {
    const command = this.#inFlight.shift() as InFlight
    const encoded = command.isMuted ? '' : encodeReply(reply, this.client.isResp3)
    this.#output.appendReply(encoded + command.laterOutput)
    this.client.caller.charge(0, encoded.length)
    this.#inFlightBytes -= command.bytes
    this.#input.onAnswered()
    this.#window = Math.min(
      this.#window + 1,
      WINDOW_MAX,
      Math.ceil(WINDOW_BYTES_MAX / encoded.length)
    )
    const tookMs = this.#count(command.request, reply, command.startedAt)
    if (command.request.command.flags.includes('blocking'))
      this.#blockingEndedAt = command.startedAt + tookMs
    else if (this.#server.slowLog.isSlow(tookMs)) this.#logSlow(command, tookMs)
    this.#finish(command, reply)
    this.#schedule()
  }

  #finish({ request, queued, stopWatchingToken }: InFlight, reply: Reply | undefined): void {
    stopWatchingToken?.()
    if (queued === undefined) audit(this.client, request, reply)
    else auditAll(this.client, request, queued, reply)
  }

  /** Returns the command's duration in ms. */
  #count({ command }: Request, reply: Reply, startedAt: number): number {
    const { stats, clock } = this.#server
    const now = clock.monotonic()
    stats.record(command.name, reply, now - startedAt)
    stats.commandRate.add(1, now)
    return now - startedAt
  }

  #countRejection(name: string, reply: Reply): void {
    const { stats, commands } = this.#server
    stats.record(REJECTED, reply, 0)
    if (commands.has(name)) stats.rejections.set(name, (stats.rejections.get(name) ?? 0) + 1)
  }

  /** Leaves out a command that may only have waited behind a blocking one. */
  #logSlow({ request: { argv }, startedAt }: InFlight, tookMs: number): void {
    if (startedAt < this.#blockingEndedAt) return
    const { slowLog, clock } = this.#server
    slowLog.add({
      seconds: Math.floor(clock.wall() / 1_000),
      tookUs: Math.round(tookMs * 1_000),
      argv,
      address: `${this.remoteHost}:${this.remotePort}`,
      clientName: this.client.attributes.name,
      principal: this.client.caller.principal
    })
  }

  #reply(reply: Reply): void {
    if (this.#inFlight.length === 0 && this.client.transaction === undefined)
      this.#input.onAnswered()
    if (this.#takeMuted()) return
    const encoded = encodeReply(reply, this.client.isResp3)
    const previous = this.#inFlight.at(-1)
    if (previous === undefined) {
      this.#output.append(encoded)
    } else {
      previous.laterOutput += encoded
      previous.bytes += encoded.length
      this.#inFlightBytes += encoded.length
    }
  }

  #takeMuted(): boolean {
    if (this.client.mutedReplies === 0) return false
    this.client.mutedReplies--
    return true
  }
}

/**
 * Detects an HTTP request. It must be refused, because a web page could make a browser post Redis
 * commands to this port.
 */
function isHttp([name = '']: Argv): boolean {
  return (name.length === 4 || name.length === 5) && /^(post|host:)$/i.test(name)
}
