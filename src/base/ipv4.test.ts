import test from 'ava'
import { ipv4Number, formatIpv4, parseIpv4 } from './ipv4.ts'

test('an address converts to a number and back', (t) => {
  t.is(parseIpv4('10.0.1.2'), 0x0a00_0102)
  for (const address of ['0.0.0.0', '10.100.0.1', '255.255.255.255']) {
    t.is(formatIpv4(ipv4Number(address)), address)
  }
})

test('octets with leading zeros are decimal, not octal', (t) => {
  t.is(formatIpv4(ipv4Number('010.000.09.001')), '10.0.9.1')
})

test('hex, short forms and oversized octets are rejected', (t) => {
  for (const text of ['0x7f.0.0.1', '127.1', '2130706433', '10.0.0.256', '0010.0.0.1', '']) {
    t.is(parseIpv4(text), undefined, text)
  }
})
