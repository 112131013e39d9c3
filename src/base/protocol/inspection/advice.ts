import type { Advice, StandbyStatus } from './api.ts'

/** The reason, with a display name in place of the node's id. */
export const reasonOf = ({ reason, node }: Advice, nameOf: (node: string) => string): string =>
  node === undefined ? reason : reason.replace(node, () => nameOf(node))

const PHASE_NOTES: Readonly<Record<StandbyStatus['phase'], string | undefined>> = {
  sealed: 'a command has sealed the cluster; if it was interrupted, repeat it',
  following: undefined,
  'handing-over': 'a switch is under way; if it was interrupted, repeat "keymesh standby switch"',
  'handed-over': 'nothing has been copied since the switch; run "keymesh standby follow"',
  promoting: 'a promotion is under way; if it was interrupted, repeat "keymesh standby promote"'
}

/** What an operator must know about a standby besides its lag. */
export function standbyNoteOf({ phase, incomplete, time }: StandbyStatus): string | undefined {
  if (phase !== 'following' || !incomplete) return PHASE_NOTES[phase]
  return time === undefined
    ? 'the first copy is unfinished, so the standby cannot be promoted'
    : 'reads may show a part of later changes; a promotion would undo them'
}
