import { Malformed } from '../../src/base/protocol/bytes.ts'
import { Group, type Packet } from '../support/raft/group.ts'
import { InvariantChecker } from '../support/raft/invariants.ts'

// Each line of a script is a command. Replicas are numbers, and links are `FROM>TO`.
//
//   group N [learners=N] [disks=held] [entries-per-append=N]   must be the first command
//   tick R N · tick all N        advances time by N ticks
//   campaign R · propose R TEXT · transfer R TO · step-down R · leader-gone R
//   deliver FROM>TO [TYPE]       delivers the oldest matching packet
//   repeat FROM>TO [TYPE]        delivers the packet and keeps a duplicate in the network
//   drop FROM>TO [TYPE]          drops the packet
//   none FROM>TO [TYPE]          fails if there is a matching packet
//   settle                       delivers and syncs until the group is idle
//   sync R                       makes R's oldest batch durable (with disks=held)
//   cut A>B · isolate R · heal   breaks or restores links
//   crash R · restart R          a crash loses unsynced records
//   flush R [keep=N]             flushes R's state and compacts all but N applied entries
//   status                       prints one line per replica

const SETTLE_MAX = 10_000

/** Runs a script and returns its text with the resulting events under each command. */
export function runScript(text: string): string {
  const out: string[] = []
  let script: Script | undefined
  for (const line of text.split('\n')) {
    out.push(line)
    const words = line.replace(/#.*/, '').trim().split(/\s+/)
    const [command = '', ...rest] = words
    if (command === '') continue
    if (command === 'group') script = new Script(rest, (shown) => out.push(shown))
    else if (script === undefined) throw new Malformed('a script must start with `group`')
    else script.run(command, rest)
  }
  return out.join('\n')
}

class Script {
  readonly #group: Group
  readonly #out: (line: string) => void
  readonly #brokenLinks = new Set<string>()
  readonly #held: boolean

  constructor(words: readonly string[], out: (line: string) => void) {
    const option = (name: string): string | undefined =>
      words.find((word) => word.startsWith(`${name}=`))?.slice(name.length + 1)
    const checker = new InvariantChecker()
    this.#out = out
    this.#held = option('disks') === 'held'
    this.#group = new Group({
      seed: 'scenario',
      replicas: number(words[0]),
      learners: number(option('learners') ?? '0'),
      syncAtOnce: !this.#held,
      observer: checker,
      trace: out,
      raft: option('entries-per-append') === '1' ? { appendBytesMax: 1 } : {}
    })
    checker.watch(this.#group)
  }

  run(command: string, words: readonly string[]): void {
    const group = this.#group
    switch (command) {
      case 'tick':
        this.#tick(words[0] ?? '', number(words[1]))
        break
      case 'settle':
        this.#settle()
        break
      case 'deliver':
      case 'repeat':
      case 'drop':
        this.#move(command, this.#find(words))
        break
      case 'none':
        if (this.#at(words) >= 0) throw new Malformed(`unexpected packet: ${words.join(' ')}`)
        break
      case 'cut':
        this.#brokenLinks.add(words[0] ?? '')
        break
      case 'isolate':
        for (const id of group.nodes.keys())
          this.#brokenLinks.add(`${words[0]}>${id}`).add(`${id}>${words[0]}`)
        break
      case 'heal':
        this.#brokenLinks.clear()
        break
      case 'status':
        this.#showStatus()
        break
      default:
        this.#act(command, number(words[0]), words.slice(1))
    }
    this.#dropOnBrokenLinks()
  }

  #act(command: string, id: number, words: readonly string[]): void {
    const group = this.#group
    switch (command) {
      case 'campaign':
      case 'step-down':
      case 'leader-gone':
        group.step(id, { type: command })
        break
      case 'transfer':
        group.step(id, { type: 'transfer', to: number(words[0]) })
        break
      case 'propose':
        group.propose(id, words[0] ?? '')
        break
      case 'sync':
        if (!group.sync(group.node(id))) throw new Malformed(`${id} has nothing to sync`)
        break
      case 'crash':
        group.crash(id, 0)
        break
      case 'restart':
        group.restart(id)
        break
      case 'flush':
        group.flush(id, number((words[0] ?? 'keep=0').replace('keep=', '')))
        break
      default:
        throw new Malformed(`unknown command ${command}`)
    }
  }

  #tick(target: string, count: number): void {
    const ids = target === 'all' ? [...this.#group.nodes.keys()] : [number(target)]
    for (let i = 0; i < count; i++) {
      for (const id of ids) this.#group.step(id, { type: 'tick' })
      this.#dropOnBrokenLinks()
    }
  }

  #settle(): void {
    const { nodes, network } = this.#group
    for (let i = 0; i < SETTLE_MAX; i++) {
      this.#dropOnBrokenLinks()
      let busy = false
      for (const node of nodes.values()) busy = (this.#held && this.#group.sync(node)) || busy
      if (this.#group.network.length > 0) {
        this.#group.deliver(0)
        busy = true
      }
      if (!busy) return
    }
    throw new Malformed(`the group did not become idle: ${network.length} packets are left`)
  }

  #move(command: string, at: number): void {
    const packet = this.#group.network[at] as Packet
    if (command === 'drop') this.#group.drop(at)
    else this.#group.deliver(at)
    if (command === 'repeat') this.#group.network.push(packet)
  }

  #find(words: readonly string[]): number {
    const at = this.#at(words)
    if (at < 0) throw new Malformed(`nothing to deliver: ${words.join(' ')}`)
    return at
  }

  #at([link = '', type]: readonly string[]): number {
    return this.#group.network.findIndex(
      (packet) => linkOf(packet) === link && (type === undefined || typeOf(packet) === type)
    )
  }

  #dropOnBrokenLinks(): void {
    for (let at = this.#group.network.length - 1; at >= 0; at--) {
      if (this.#brokenLinks.has(linkOf(this.#group.network[at] as Packet))) this.#group.drop(at)
    }
  }

  #showStatus(): void {
    for (const { id, alive, raft, state } of this.#group.nodes.values()) {
      const { role, term, leader, commit, firstIndex, lastIndex } = raft.status
      const log = `log=${firstIndex}..${lastIndex} commit=${commit} applied=${state.snapshot.index}`
      const shown = `${role} term=${term} leader=${leader} ${log}`
      this.#out(`  ${id} ${alive ? shown : 'down'} [${state.items.join(' ')}]`)
    }
  }
}

const linkOf = (packet: Packet): string => {
  const { from, to } = packet.type === 'message' ? packet.message : packet
  return `${from}>${to}`
}

const typeOf = (packet: Packet): string =>
  packet.type === 'message' ? packet.message.type : 'snapshot'

function number(word: string | undefined): number {
  const value = Number(word)
  if (word === undefined || !Number.isSafeInteger(value))
    throw new Malformed(`invalid number ${word}`)
  return value
}
