export type {
  AddOptions,
  DeadLetter,
  DeadLetterOptions,
  Job,
  JobCounts,
  Queue,
  QueueOptions,
  WorkOptions
} from './api.ts'
export { queue } from './queue.ts'
