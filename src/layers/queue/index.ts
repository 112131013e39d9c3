export type { AddOptions, DeadLetter, Job, Queue, QueueOptions, WorkOptions } from './api.ts'
export { queue } from './queue.ts'
