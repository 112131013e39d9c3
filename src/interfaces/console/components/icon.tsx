const CIRCLE = 'M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13Z'
const DOT = 'a1.7 1.7 0 1 1-3.4 0 1.7 1.7 0 0 1 3.4 0Z'

/** A filled and a stroked path each. States differ in shape, so that colour is never needed. */
const SHAPES = {
  ok: [CIRCLE, 'M5 8.3l2.1 2.1L11.2 6'],
  warn: ['M8 1.8 15 14H1L8 1.8Z', 'M8 6.2v3.6M8 11.7v.3'],
  bad: [
    'M5.2 1.5h5.6l3.7 3.7v5.6l-3.7 3.7H5.2l-3.7-3.7V5.2l3.7-3.7Z',
    'M5.7 5.7l4.6 4.6M10.3 5.7l-4.6 4.6'
  ],
  busy: [CIRCLE, 'M5 8h6M8.6 5.6 11 8l-2.4 2.4'],
  unknown: ['', `${CIRCLE}M6.2 6.3a1.9 1.9 0 1 1 2.6 1.8c-.6.3-.8.6-.8 1.2M8 11.5v0`],
  overview: ['', 'M2 3.5h5M9.5 3.5H14M2 8h2.5M7 8h7M2 12.5h7.5M12 12.5h2'],
  keys: ['', 'M8 11a3 3 0 1 1-6 0 3 3 0 0 1 6 0ZM7.2 8.8 13.5 2.5M11 5l2.2 2.2'],
  tables: ['', 'M2 3h12v10H2zM2 6.5h12M6.5 3v10'],
  files: ['', 'M3.5 1.8H9l3.5 3.5v8.9h-9zM9 1.8v3.5h3.5'],
  redis: ['', 'M8 2.2 14 5 8 7.8 2 5zM2 8l6 2.8L14 8M2 11l6 2.8 6-2.8'],
  queues: ['', 'M2 4v8M5 4v8M8 8h6M11 5l3 3-3 3'],
  locks: ['', 'M3 7h10v7H3zM5 7V4.8a3 3 0 0 1 6 0V7M8 9.8v1.6'],
  cluster: [
    '',
    `M8 4.4 4 10.6M8 4.4l4 6.2M5.4 12.5h5.2M9.7 2.8${DOT}M5 12.5${DOT}M14.4 12.5${DOT}`
  ],
  query: ['', 'M2.5 4 6.5 8l-4 4M8 12.5h5.5'],
  folder: ['', 'M1.8 4.2h4.4l1.4 1.6h6.6v7H1.8z'],
  theme: ['M8 1.5a6.5 6.5 0 0 1 0 13Z', CIRCLE],
  copy: ['', 'M5.5 5.5h8v8h-8zM10.5 5.5v-3h-8v8h3'],
  exit: ['', 'M6.5 2.5h-4v11h4M6.5 8H14M11 5l3 3-3 3']
} as const

export type IconName = keyof typeof SHAPES

export function Icon({ name }: { name: IconName }) {
  const [solid, stroke] = SHAPES[name]
  return (
    <svg class={`icon is-${name}`} viewBox="0 0 16 16" aria-hidden="true">
      {solid && <path class="solid" d={solid} />}
      <path class="stroke" d={stroke} />
    </svg>
  )
}
