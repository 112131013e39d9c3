import { useLayoutEffect, useRef } from 'preact/hooks'
import { useKeptFocus } from './focus.ts'
import type { Parent } from './layout.tsx'

interface TableProps extends Parent {
  /** The class of each column, by its heading. */
  readonly columns: Readonly<Record<string, string>>
  readonly class?: string
}

export function Table({ columns, class: className = 'list', children }: TableProps) {
  return (
    <table class={className}>
      <thead>
        <tr>
          {Object.entries(columns).map(([name, style]) => (
            <th scope="col" class={style}>
              {name}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>{children}</tbody>
    </table>
  )
}

/** A table whose links are one stop for the Tab key. Arrows, Home and End move among them. */
export function LinkTable({ columns, children }: TableProps) {
  const container = useRef<HTMLDivElement>(null)
  useKeptFocus(container, () => container.current?.querySelector('a'))
  useLayoutEffect(() => {
    const element = container.current
    const links = [...(element?.querySelectorAll('a') ?? [])]
    const focused = (): number => links.findIndex((link) => link.matches(':focus'))
    const setStop = (stop: Element | undefined): void => {
      for (const link of links) link.tabIndex = link === stop ? 0 : -1
    }
    const onKey = (event: KeyboardEvent): void => {
      const targets: Record<string, number> = {
        ArrowDown: focused() + 1,
        ArrowUp: focused() - 1,
        Home: 0,
        End: links.length - 1
      }
      const target = links[targets[event.key] ?? -1]
      if (target === undefined) return
      event.preventDefault()
      setStop(target)
      target.focus()
    }
    setStop(links[focused()] ?? links.find((link) => link.ariaCurrent === 'true') ?? links[0])
    element?.addEventListener('keydown', onKey)
    return () => element?.removeEventListener('keydown', onKey)
  })
  return (
    <div ref={container}>
      <Table class="keys" columns={columns}>
        {children}
      </Table>
    </div>
  )
}
