import { expect, test } from 'vitest'
import { resolveNodeName } from '../../../../src/cli/cluster/change.ts'
import { nodeRecord } from '../../state/cluster-maps.ts'

const nodes = ['12D3aaXY', '12D3bbXY', 'XY'].map((id) => nodeRecord(id))

test('a node is found by its id or a unique suffix', () => {
  expect(resolveNodeName(nodes, '12D3aaXY')).toBe('12D3aaXY')
  expect(resolveNodeName(nodes, 'bXY')).toBe('12D3bbXY')
  expect(resolveNodeName(nodes, 'XY')).toBe('XY')
})

test('an ambiguous or unknown name is rejected', () => {
  expect(() => resolveNodeName(nodes.slice(0, 2), 'XY')).toThrow(/12D3aaXY or 12D3bbXY/)
  expect(() => resolveNodeName(nodes, 'aa')).toThrow(/"aa"/)
  expect(() => resolveNodeName(nodes, '')).toThrow(/no node/)
})

test('a node is found by its host name or the leading labels of it', () => {
  const on = (id: string, host: string) => nodeRecord(id, { addresses: [`/dns4/${host}/tcp/7101`] })
  const pods = [
    on('AAAA', 'keymesh-1.keymesh-nodes.default.svc'),
    on('BBBB', 'keymesh-10.keymesh-nodes.default.svc'),
    { ...on('CCCC', 'keymesh-2.keymesh-nodes.default.svc'), state: 'removed' as const },
    on('DDDD', 'keymesh-2.keymesh-nodes.default.svc')
  ]
  expect(resolveNodeName(pods, 'keymesh-1')).toBe('AAAA')
  expect(resolveNodeName(pods, 'keymesh-10.keymesh-nodes.default.svc')).toBe('BBBB')
  expect(resolveNodeName(pods, 'keymesh-2')).toBe('DDDD')
  expect(() => resolveNodeName(pods, 'keymesh')).toThrow(/no node/)
  expect(() => resolveNodeName([...pods, on('EEEE', 'keymesh-1')], 'keymesh-1')).toThrow(
    /AAAA or EEEE/
  )
})
