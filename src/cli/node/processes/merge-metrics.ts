/**
 * Merges Prometheus texts, keyed by process number, and adds the label `process` to each sample.
 * The format requires all samples of a metric to follow its HELP and TYPE lines.
 */
export function mergeMetrics(texts: ReadonlyMap<number, string | undefined>): string {
  const families = new Map<string, string>()
  for (const [number, text = ''] of texts) {
    const label = `process="${number}"`
    for (const [, head = '', body = ''] of text.matchAll(
      /^(# HELP .*\n# TYPE .*\n)((?:\w[^\n]*\n)*)/gm
    )) {
      // A label may contain the other characters that end a line in JavaScript.
      const samples = body.replace(/(?<=^|\n)(\w+)(\{)?/g, (_, name, brace) =>
        brace === undefined ? `${name}{${label}}` : `${name}{${label},`
      )
      families.set(head, (families.get(head) ?? head) + samples)
    }
  }
  return [...families.values()].join('')
}
