import type { Result } from '../../../base/protocol/commands/result.ts'

// The results of commands that a group or a replica cannot run.

/** Builds a refusal. Sessions store its text, which must therefore be equal in all versions. */
const wrongGroup = (why: string): Result => ({ type: 'refused', reason: `wrong_group: ${why}` })
export const NOT_A_PARTITION = wrongGroup('the system group holds no keys')
export const NOT_SYSTEM = wrongGroup('only the system group knows the nodes')
export const NOT_SINGLE_GROUP = wrongGroup('a transaction of other groups, or of several')
export const NOT_EVALUATED: Result = { type: 'refused', reason: 'only a leader evaluates commands' }
