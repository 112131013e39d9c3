import { IS_EDGE_RUNTIME } from './system.ts'

/** Emits a process warning, or writes to the console in a runtime that has none. */
export function emitWarning(message: string, code: string): void {
  const { process, console } = globalThis
  if (IS_EDGE_RUNTIME || typeof process?.emitWarning !== 'function') console.warn(message)
  else process.emitWarning(message, { type: 'KeyMeshWarning', code })
}
