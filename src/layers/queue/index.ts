export type {
  AddOptions,
  DeadLetter,
  DeadLetterOptions,
  FailedJob,
  Job,
  JobCounts,
  KeyedAddOptions,
  Queue,
  QueueOptions,
  WorkOptions
} from './api.ts'
export { queue } from './queue.ts'
