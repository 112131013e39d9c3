import type { Edit, Mutant } from './mutant.ts'

const RESTORES = 'test/simulation/backup/corrected-clocks.slow.test.ts'
const OFFSETS = 'test/simulation/health/clock-offset.slow.test.ts'
const AMBIGUITY = 'src/client/operations/moments/ambiguous-dates.ts'

function mutant(id: string, description: string, edit: Edit, detectedBy = RESTORES): Mutant {
  return { id, description, detectedBy, edits: [edit] }
}

export const DATE_MUTANTS: readonly Mutant[] = [
  mutant('M4500', 'a date is taken for cluster time', {
    file: 'src/base/protocol/dates.ts',
    from: 'date - clockOffsetOf(cluster)',
    to: 'date'
  }),
  mutant('M4501', 'a date that the clocks have shown twice is accepted', {
    file: AMBIGUITY,
    from: 'isInPeriod(time) || isInPeriod(date - offsetMs)',
    to: 'isInPeriod(time)'
  }),
  mutant('M4502', 'a date from before a correction is accepted', {
    file: AMBIGUITY,
    from: 'isInPeriod(time) || isInPeriod(date - offsetMs)',
    to: 'isInPeriod(date - offsetMs)'
  }),
  mutant(
    'M4503',
    'a majority of the reachable clocks sets the date',
    {
      file: 'src/core/mesh/time/calendar.ts',
      from: '(machines.size >> 1) + 1',
      to: '(offsets.length >> 1) + 1'
    },
    OFFSETS
  )
]
