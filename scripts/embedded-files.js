import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/**
 * Puts the files that a node needs into modules of the library, because the bundler of an
 * application copies only modules. The command reads the files instead, and so starts faster.
 */
export function embeddedFiles({ consoleDirectory, threadCode }) {
  const encoded = (name) => [name, readFileSync(join(consoleDirectory, name), 'base64')]
  const assets = Object.fromEntries(readdirSync(consoleDirectory).map(encoded))
  return {
    name: 'embedded-files',
    setup(plugin) {
      plugin.onLoad({ filter: /[\\/]console-assets\.ts$/ }, () => ({
        contents: `const ASSETS = ${JSON.stringify(assets)}
          export const readAsset = async (name) => Buffer.from(ASSETS[name], 'base64')`
      }))
      plugin.onLoad({ filter: /[\\/]thread-script\.ts$/ }, () => ({
        contents: `export const threadScript = () => ${JSON.stringify(threadCode)}`
      }))
    }
  }
}
