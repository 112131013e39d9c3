// Defines Symbol.asyncDispose where it is missing, as in Safari. Import this file before defining a
// method with that key. esbuild and Babel compile `await using` to code that falls back on the same
// registered symbol. The output of TypeScript has no fallback, so the global must be set.

if (Symbol.asyncDispose === undefined) {
  Reflect.set(Symbol, 'asyncDispose', Symbol.for('Symbol.asyncDispose'))
}
