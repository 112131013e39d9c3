/**
 * Short faults, one at a time. A workload that runs for a fixed time would spend most of it waiting
 * for the default faults to end.
 */
export const MILD_FAULTS = {
  faults: ['kill', 'cut', 'clock', 'pause'],
  faultDuration: 4_000,
  faultOverlap: false
} as const
