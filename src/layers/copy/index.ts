export type { CopyOptions, CopyProgress, EndCopyOptions } from './api.ts'
export { copy, endCopy } from './copy.ts'
