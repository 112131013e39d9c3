import { duplicateNode, restoreOldData, swapData, useForeignData, wipe } from './copies.ts'
import { flap, isolate, oneWay, reset, ring } from './cuts.ts'
import type { Fault } from './fault.ts'
import { addAndRemoveNode } from './guests.ts'
import { crashLoop, killAll, killMajority, killOne, killRound, stop } from './kills.ts'
import { mixed } from './mixed.ts'
import { pause, stutter } from './pauses.ts'
import { corruptFile } from './rot.ts'
import { syncError } from './sync-errors.ts'

/** The cluster must recover from each of these faults. */
export const FAULTS: readonly Fault[] = [
  killOne,
  killMajority,
  killAll,
  killRound,
  crashLoop,
  stop,
  pause,
  stutter,
  isolate,
  oneWay,
  ring,
  flap,
  reset,
  syncError,
  corruptFile,
  duplicateNode,
  restoreOldData,
  swapData,
  useForeignData,
  wipe,
  addAndRemoveNode,
  mixed
]
