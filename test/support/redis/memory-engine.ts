import { assert } from '../../../src/base/platform/assert.ts'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { VALUE_BYTES_MAX } from '../../../src/base/protocol/limits.ts'
import type { Argv, Blocked, Reply } from '../../../src/client/redis/reply.ts'
import { commandName } from '../../../src/interfaces/redis/engine/arguments.ts'
import { isBlocked } from '../../../src/interfaces/redis/engine/command.ts'
import { DATA_COMMANDS, runCommand } from '../../../src/interfaces/redis/engine/command-table.ts'
import { Keyspace } from '../../../src/interfaces/redis/engine/keyspace.ts'
import type { DatabaseRows, Head, Rows } from '../../../src/interfaces/redis/engine/rows.ts'

/** The engine on rows in memory, without a cluster. */
export class MemoryEngine implements Rows {
  nowMs = 1_700_000_000_000
  clockOffsetMs = 0
  /** Each is `DATABASE EVENT KEY`. */
  readonly events: string[] = []
  workUnits = 0
  pagesRead = 0
  pagesWritten = 0
  bytesWritten = 0
  keyspace = this.#openKeyspace()
  readonly #heads = new Map<string, Head>()
  readonly #pages = new Map<string, Map<number, Uint8Array>>()
  readonly #random = seededRandom('engine')
  readonly #databases: DatabaseRows[] = []

  get pageCount(): number {
    return [...this.#pages.values()].reduce((sum, { size }) => sum + size, 0)
  }

  random(): number {
    return this.#random.below(2 ** 32) / 2 ** 32
  }

  database(index: number): DatabaseRows {
    this.#databases[index] ??= this.#openDatabase(index)
    return this.#databases[index]
  }

  /** Runs a command as a batch of its own. */
  call(...args: readonly (string | number)[]): Reply {
    const result = this.run(args.map(String))
    this.endBatch()
    return isBlocked(result) ? result.timeoutReply : result
  }

  run(argv: Argv): Reply | Blocked {
    const command = DATA_COMMANDS.get(commandName(argv))
    assert(command, `there is no command ${argv[0]}`)
    this.keyspace.deliveries = undefined
    return runCommand(this.keyspace, command, argv)
  }

  /** Afterwards, commands see only what has been stored in the rows. */
  endBatch(): void {
    this.keyspace.flush()
    this.keyspace = this.#openKeyspace()
  }

  #openKeyspace(): Keyspace {
    const keyspace = new Keyspace(this)
    keyspace.hooks = {
      onRead: () => {},
      onChange: () => {},
      onExpectedWrite: () => {},
      onFieldsExpired: () => {},
      onWork: (units) => {
        this.workUnits += units
      },
      onEvent: (database, eventClass, event, key) => {
        if (eventClass !== 'm') this.events.push(`${database} ${event} ${key}`)
      }
    }
    return keyspace
  }

  #openDatabase(index: number): DatabaseRows {
    const id = (key: string): string => `${index}:${key}`
    return {
      head: (key) => {
        const expiresAtMs = this.#heads.get(id(key))?.expiresAtMs ?? Infinity
        if (expiresAtMs <= this.nowMs) this.#setHead(id(key), undefined)
        return this.#heads.get(id(key))
      },
      setHead: (key, head) => this.#setHead(id(key), head),
      page: (key, page) => {
        this.pagesRead++
        return this.#pages.get(id(key))?.get(page)
      },
      setPage: (key, page, bytes) => {
        const pages = this.#pages.get(id(key)) ?? new Map()
        this.#pages.set(id(key), pages)
        this.pagesWritten++
        if (bytes === undefined) pages.delete(page)
        else pages.set(page, this.#counted(bytes))
      },
      dropPages: (key) => this.#pages.delete(id(key)),
      move: (key, toDatabase, toKey) => {
        // Half of the targets count as being in another partition.
        if (this.random() < 0.5) return false
        this.#setHead(`${toDatabase}:${toKey}`, this.#heads.get(id(key)))
        this.#pages.set(`${toDatabase}:${toKey}`, this.#pages.get(id(key)) ?? new Map())
        this.#setHead(id(key), undefined)
        return true
      }
    }
  }

  #setHead(id: string, head: Head | undefined): void {
    if (!head?.isEncoded) this.#pages.delete(id)
    if (head === undefined) this.#heads.delete(id)
    else this.#heads.set(id, { ...head, bytes: this.#counted(head.bytes) })
  }

  #counted(row: Uint8Array): Uint8Array {
    assert(row.length <= VALUE_BYTES_MAX, `a row has ${row.length} bytes`)
    this.bytesWritten += row.length
    return row
  }
}
