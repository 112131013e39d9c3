import type { Mutant } from './mutant.ts'

export const STATE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M27',
    description: 'forgets a session by time alone, however few entries came since',
    edits: [
      {
        file: 'src/state/sessions.ts',
        from: `      if (index - session.lastUsed.index <= this.#limits.indexWindow) return
      if (!this.#isUnused(session, time)) return
`,
        to: '      if (time - session.lastUsed.time <= 300) return\n'
      }
    ]
  },
  {
    id: 'M35',
    description: 'looks at the clock of the node when it applies',
    edits: [
      {
        file: 'src/replication/replica.ts',
        from: 'this.state.apply(index, term, data)',
        to: 'this.state.apply(index, term, data, this.#deps.clock.wall())'
      },
      {
        file: 'src/state/state-machine.ts',
        from: 'term: Term, body: Uint8Array): readonly ApplyResult[] {',
        to: 'term: Term, body: Uint8Array, now: number): readonly ApplyResult[] {'
      },
      {
        file: 'src/state/state-machine.ts',
        from: 'if (time > this.#time) this.#time = time',
        to: 'this.#time = Math.max(this.#time, time, now)'
      }
    ]
  },
  {
    id: 'M36',
    description: 'takes the index of the entry for the revision, though an entry holds many commands',
    edits: [
      {
        file: 'src/state/state-machine.ts',
        from: 'number: ++this.#counter,',
        to: 'number: Math.max(++this.#counter, 0) * 0 + this.#applied.index,'
      }
    ]
  },
  {
    id: 'M165',
    description: 'forgets a session though a transaction of it is not over',
    edits: [
      {
        file: 'src/state/sessions.ts',
        from: '      if (session.pins > 0) continue\n',
        to: ''
      }
    ]
  }
]
