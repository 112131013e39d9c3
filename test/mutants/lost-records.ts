import type { Mutant } from './mutant.ts'

const RAFT = 'test/unit/core/raft/loss.slow.test.ts'
const STORAGE = 'test/unit/core/storage/log/log-damage.slow.test.ts'
const NODES = 'test/simulation/storage/log-repair.slow.test.ts'
const RECOVERY = 'test/simulation/cluster/log-recovery.slow.test.ts'

type Edit = readonly [file: string, from: string, to: string]

function mutant(id: string, description: string, detectedBy: string, edit: Edit): Mutant {
  const [file, from, to] = edit
  return { id, description, detectedBy, edits: [{ file: `src/core/${file}.ts`, from, to }] }
}

export const LOST_RECORD_MUTANTS: readonly Mutant[] = [
  mutant('M4300', 'a replica votes as if it had not had its lost entries', RAFT, [
    'raft/election',
    'canVote && coversLoss &&',
    'canVote &&'
  ]),
  mutant('M4301', 'a candidate counts its own vote although it has lost entries', RAFT, [
    'raft/election',
    'covers(loss, log.last, log.lastTerm)',
    'covers(undefined, log.last, loss?.lastTerm ?? 0)'
  ]),
  mutant('M4302', 'a replica with lost entries stays in its term', RAFT, [
    'raft/core',
    'start.loss.lastTerm) + 1, 0)',
    'start.loss.lastTerm), 0)'
  ]),
  mutant('M4303', 'a lost term is recovered without one of the members', RAFT, [
    'raft/term-recovery',
    'awaited.length === 0',
    'awaited.length <= 1'
  ]),
  mutant('M4303b', 'term recovery waits for a planned replica that is never created', RAFT, [
    'raft/term-recovery',
    '[...members, ...added]',
    '[...members, ...planned]'
  ]),
  mutant('M4303c', 'a lost term is recovered without the successor of a removed member', RAFT, [
    'raft/term-recovery',
    "get(replica) === 'answered'",
    'has(replica)'
  ]),
  mutant('M4304', 'a replica may vote again in the term that it has recovered', RAFT, [
    'raft/term-recovery',
    'Math.max(term, lastTerm) + 1',
    'Math.max(term, lastTerm)'
  ]),
  mutant('M4305', 'a replica follows a leader before it has recovered its term', RAFT, [
    'raft/raft',
    'if (core.loss?.isTermLost) return receive',
    "if (core.loss?.isTermLost && message.type.startsWith('pre')) return receive"
  ]),
  mutant('M4306', 'entries of unknown number are taken to be of the stored term', RAFT, [
    'raft/term-recovery',
    'Math.max(term, loss.lastTerm) : loss.lastTerm',
    'loss.lastTerm : loss.lastTerm'
  ]),
  mutant('M4307', 'a gap is taken to hold no vote', STORAGE, [
    'storage/log/log-gaps',
    '      this.#unknownTerms.add(group)\n',
    ''
  ]),
  mutant('M4308', 'entries that a gap may have replaced are kept', STORAGE, [
    'storage/log/log-gaps',
    '!== term) index.forgetEntries()',
    '=== -term) index.forgetEntries()'
  ]),
  mutant('M4309', 'a hole is filled from a log of another term', STORAGE, [
    'storage/log/holes',
    'anchor[1] === term',
    'anchor[1] <= term'
  ]),
  mutant('M4310', 'entries after a hole are kept although they contradict the state', STORAGE, [
    'storage/log/holes',
    'nextTerm === state.term || follows',
    'nextTerm > 0 || follows'
  ]),
  mutant('M4311', 'a restart forgets what the log had lost', NODES, [
    'integrity/lost-records/losses',
    '    if (this.#losses.size > 0) this.#save()\n',
    ''
  ]),
  mutant('M4312', 'a recovery does not report lost entries', RECOVERY, [
    'recovery/recovery-source',
    '(isKnown(one) && one.lostRank) || []',
    '[]'
  ]),
  mutant('M4313', 'the damaged end of a log is dropped like a torn write', STORAGE, [
    'storage/log/log-recovery',
    "bad <= this.#syncedSequence || this.#after === 'gap'",
    "this.#after === 'gap'"
  ]),
  mutant('M4314', 'the sequences in the damaged end of a log are used again', STORAGE, [
    'storage/log/log-recovery',
    'const end = { sequence, crc',
    'const end = { sequence: this.#sequence, crc'
  ])
]
