import test from 'ava'
import { tableScript } from './table-rules.ts'

const RULES = { table: { family: 'ipv4', name: 't' }, versionSet: 'v', ruleCount: 0 } as const

function prefixed(body: string): string {
  return tableScript(RULES, `${body}\n`).split('\n').at(-3) ?? ''
}

test('every name gets the prefix, where it is declared and where it is used', (t) => {
  for (const expected of [
    'chain sk_tunnel { ip daddr @sk_set goto sk_drop; jump sk_map; }',
    'map sk_tunnel { type mark : verdict; }; set sk_set { type mark; }',
    'counter sk_tunnel { }; counter name sk_tunnel accept',
    'meta mark set ip saddr map @sk_map vmap { 1 : jump sk_a, 2 : goto sk_b }',
  ]) {
    t.is(prefixed(expected.replaceAll('sk_', '')), expected)
  }
})

test('strings, raw payloads, statements and the documented set keep their text', (t) => {
  for (const text of [
    'iifname { "a@b", "goto x" } accept',
    '@th,96,16 set @th,96,16 ^ 0x0801',
    'meta mark set 0 counter drop',
    'set routed { type ifname; }; iifname != @routed drop',
  ]) {
    t.is(prefixed(text), text)
  }
})
