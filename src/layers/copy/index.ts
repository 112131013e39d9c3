export type { CopyOptions, CopyProgress } from './api.ts'
export { copy } from './copy.ts'
