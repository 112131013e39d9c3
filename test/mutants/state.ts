import type { Mutant } from './mutant.ts'

export const STATE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M27',
    detectedBy: 'test/unit/core/state/sessions/sessions.test.ts',
    description: 'a session is evicted by age alone, even within the index window',
    edits: [
      {
        file: 'src/core/state/sessions/sessions.ts',
        from: `      if (index - session.lastUsed.index <= this.#limits.indexWindow) return
      if (!this.#isUnused(session, time)) return
`,
        to: '      if (time - session.lastUsed.time <= 300) return\n'
      }
    ]
  },
  {
    id: 'M35',
    description: 'the state machine reads the local clock when it applies an entry',
    edits: [
      {
        file: 'src/core/replication/log/log-replica.ts',
        from: 'this.states.apply(entry, this.#findLog)',
        to: 'this.states.apply(entry, this.#findLog, this.#deps.clock.wall())'
      },
      {
        file: 'src/core/state/log-state.ts',
        from: 'Entry, findLog: FindLog): AppliedEntry {',
        to: 'Entry, findLog: FindLog, now = 0): AppliedEntry {'
      },
      {
        file: 'src/core/state/log-state.ts',
        from: '{ index, term }, data, findLog)',
        to: '{ index, term }, data, findLog, now)'
      },
      {
        file: 'src/core/state/log-state.ts',
        from: 'findLog: FindLog): AppliedEntry {\n    const body = decodeBody(data)',
        to:
          'findLog: FindLog, now = 0): AppliedEntry {\n' +
          '    const body = { ...decodeBody(data), time: Math.max(decodeBody(data).time, now) }'
      }
    ]
  },
  {
    id: 'M36',
    description: 'all commands of an entry get the entry index as their revision',
    edits: [
      {
        file: 'src/core/state/state-machine.ts',
        from: 'number: ++this.#counter,',
        to: 'number: Math.max(++this.#counter, 0) * 0 + this.#applied.index,'
      }
    ]
  },
  {
    id: 'M165',
    detectedBy: 'test/unit/core/state/two-phase-commit/transactions.test.ts',
    description: 'a session is evicted while it has an unfinished transaction',
    edits: [
      {
        file: 'src/core/state/sessions/sessions.ts',
        from: '      if (session.pins > 0) continue\n',
        to: ''
      }
    ]
  },
  {
    id: 'M1820',
    detectedBy: 'test/unit/core/state/sessions/sessions.test.ts',
    description: 'closing drops a session at once, so a delayed duplicate runs again',
    edits: [
      {
        file: 'src/core/state/sessions/sessions.ts',
        from: '    this.#closed.add(session)\n    this.#changed.add(session)\n',
        to: '    this.#drop(session)\n'
      }
    ]
  },
  {
    id: 'M1821',
    detectedBy: 'test/unit/core/state/sessions/sessions.test.ts',
    description: 'a restart forgets that a session is closed',
    edits: [
      {
        file: 'src/core/state/sessions/sessions.ts',
        from: '    this.#closed.add(session)\n    this.#changed.add(session)\n',
        to: '    this.#closed.add(session)\n'
      }
    ]
  }
]
