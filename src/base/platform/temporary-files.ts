import fs from 'node:fs'
import { errorCode } from './errors.ts'

/**
 * Removes a file or directory that nothing needs any more, and returns whether it is gone. A
 * failure must not end the work that it served: on Windows, any program that has a file open
 * prevents its removal.
 */
export function removeTemporary(path: string): boolean {
  try {
    fs.rmSync(path, { recursive: true, force: true })
    return true
  } catch (error) {
    if (errorCode(error) === '') throw error
    return false
  }
}
