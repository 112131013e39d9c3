import { corruptFile } from './corruption.ts'
import {
  duplicateNode,
  restoreOldData,
  swapData,
  useForeignData,
  wipe
} from './data-directories.ts'
import type { Fault } from './fault.ts'
import { crashLoop, killAll, killMajority, killOne, killRound, stop } from './kills.ts'
import { addAndRemoveNode } from './membership.ts'
import { mixed } from './mixed.ts'
import { flap, isolate, oneWay, reset, ring } from './network-partitions.ts'
import { pause, stutter } from './pauses.ts'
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
