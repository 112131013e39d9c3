// A process can have several copies of this package: a web framework bundles it once per route or
// reload, while the application keeps one client. So code that receives an object from its caller
// must not rely on the identity of a class or symbol, or on the state of a module.

import { RELEASE } from './release.ts'

type Class = abstract new (...args: never) => object

const RELEASE_KEY = Symbol.for('keymesh.release')

/**
 * Makes `instanceof` also accept the instances from other copies, of any version. The keys identify
 * the classes, because minifiers change their names, so a key must never change.
 */
export function shareClasses(classes: Readonly<Record<string, Class>>): void {
  for (const [name, shared] of Object.entries(classes)) {
    const brand = Symbol.for(`keymesh.${name}`)
    Object.defineProperties(shared.prototype, {
      [brand]: { value: true },
      [RELEASE_KEY]: { value: RELEASE }
    })
    Object.defineProperty(shared, Symbol.hasInstance, {
      value(this: Class, value: unknown): boolean {
        // Subclasses inherit this method.
        if (this !== shared) return Function.prototype[Symbol.hasInstance].call(this, value)
        return brand in Object(value)
      }
    })
  }
}

/** Describes the version of the copy that has created `value`, if it differs from this one's. */
export function otherVersionOf(value: unknown): string | undefined {
  const { [RELEASE_KEY]: release } = Object(value)
  return typeof release === 'string' && release !== RELEASE ? `version ${release}` : undefined
}
