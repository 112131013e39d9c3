import { statSync } from 'node:fs'
import type { ClassicLevel } from 'classic-level'
import { errorMessage } from '../../../../base/platform/errors.ts'
import { StoreUnsupported } from '../../errors.ts'

/**
 * Throws StoreUnsupported. The native addon is an optional dependency, so that the client can be
 * installed on platforms where it has no binary and cannot be compiled.
 */
export async function loadLevel(): Promise<typeof ClassicLevel> {
  // If the last stat was of a pipe or socket, such as standard output, `realpathSync` of Node.js
  // leaves symbolic links unresolved. A linked package then cannot find its dependencies.
  statSync('/')
  try {
    return (await import('classic-level')).ClassicLevel
  } catch (cause) {
    throw new StoreUnsupported(
      'a node needs LevelDB, but the package classic-level cannot be loaded. ' +
        'Install keymesh again with its optional dependencies and their scripts. If there is no ' +
        `binary for ${process.platform}-${process.arch}, that needs Python and a C++ compiler. ` +
        `A bundle must keep classic-level external. The cause: ${errorMessage(cause)}`,
      { cause }
    )
  }
}
