export type {
  AddOptions,
  DeadLetter,
  DeadLetterOptions,
  FailedJob,
  Job,
  JobCounts,
  KeyedAddOptions,
  PendingJob,
  Queue,
  QueueOptions,
  ScheduleOptions,
  Telemetry,
  WorkOptions
} from './api.ts'
export { PermanentError } from './failures.ts'
export { queue } from './queue.ts'
export { schedule } from './schedule.ts'
