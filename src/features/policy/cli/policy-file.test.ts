/** Tests how policy files are decoded, normalised and refused. */
import { generateKeyPairSync } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { stringify } from 'yaml'
import { readPolicyFile } from './policy-file.ts'

const directory = mkdtempSync(join(tmpdir(), 'skein-policy-'))
test.after.always(() => rmSync(directory, { recursive: true }))

const pair = generateKeyPairSync('ec', { namedCurve: 'P-256' })
const PUBLIC_KEY = pair.publicKey.export({ type: 'spki', format: 'pem' })
const PRIVATE_KEY = pair.privateKey.export({ type: 'pkcs8', format: 'pem' })
writeFileSync(join(directory, 'ci.pub'), `\uFEFF${PUBLIC_KEY.replaceAll('\n', '\r\n')}`)
writeFileSync(join(directory, 'ci.key'), PRIVATE_KEY)

function read(content: string | Uint8Array): ReturnType<typeof readPolicyFile> {
  const path = join(directory, 'p.yml')
  writeFileSync(path, content)
  return readPolicyFile(path)
}

const admission = (rules: string): string => `admission:\n  ${rules}\n`
const network = (fields: string): string =>
  `network:\n  - name: db\n    target: {services: [db]}\n    ${fields}\n`

test('a file means the same however it was saved', (t) => {
  const text = admission('privileged: enforce\n  capabilities: {allow: [NET_ADMIN]}')
  const capabilities = { mode: 'enforce', allow: ['CAP_NET_ADMIN'] }
  const expected = { admission: { privileged: 'enforce', capabilities } }
  const variants = [
    text,
    `\uFEFF${text.replaceAll('\n', '\r\n')}`,
    Buffer.from(`\uFEFF${text}`, 'utf16le'),
    `---\n${text.replace('enforce', '" Enforce"').replace('NET_ADMIN', 'cap_net_admin')}`,
    JSON.stringify(expected, undefined, '\t'),
  ]
  for (const variant of variants) t.deepEqual(read(variant), expected)
})

test('registries, paths, names and destinations are normalised', (t) => {
  const registries = '[https://GHCR.io/acme/*, index.docker.io/library/, localhost:5000]'
  const paths = '[/srv//data/./, /]'
  t.deepEqual(
    read(admission(`registries: {allow: ${registries}}\n  bind-mounts: {allow: ${paths}}`)),
    {
      admission: {
        registries: {
          mode: 'enforce',
          allow: ['docker.io/library', 'ghcr.io/acme', 'localhost:5000'],
        },
        'bind-mounts': { mode: 'enforce', allow: ['/', '/srv/data'] },
      },
    },
  )
  t.like(read(network('from: {stacks: [007], services: [], containers: yes}')), {
    network: [{ from: { stacks: ['007'], services: undefined, containers: true } }],
  })
  for (const [written, shown] of [
    ['10.0.0.0/8', '10.0.0.0/8'],
    ['192.0.2.7/32:443', '192.0.2.7:443/tcp'],
    ['192.0.2.0/24:8000-8100/UDP', '192.0.2.0/24:8000-8100/udp'],
    ['0.0.0.0/0/udp', '0.0.0.0/0:1-65535/udp'],
    ['2001:DB8:0::1', '2001:db8::1'],
    ['[2001:db8::1]:443', '[2001:db8::1]:443/tcp'],
    ['[2001:db8::/32]:53/udp', '[2001:db8::]/32:53/udp'],
  ]) {
    t.like(read(network(`to: ['${written}']`)), { network: [{ to: [shown] }] })
    t.like(read(network(`to: ['${shown}']`)), { network: [{ to: [shown] }] })
  }
})

test('keys are read from files next to the policy, and the result can be read again', (t) => {
  const folded = JSON.stringify(PUBLIC_KEY.replaceAll('\n', ' '))
  const keys = `[ci.pub, {name: old, file: ./ci.pub}, {name: pasted, key: ${folded}}]`
  const document = read(admission(`signatures: {cosign-keys: ${keys}}`))
  const expected = ['ci.pub', 'old', 'pasted'].map((name) => ({ name, key: PUBLIC_KEY }))
  t.deepEqual(document, { admission: { signatures: { mode: 'enforce', 'cosign-keys': expected } } })
  t.deepEqual(read(stringify(document)), document)
  const example = readPolicyFile('examples/policy.yml')
  t.deepEqual(read(stringify(example)), example)
})

const keyRule = (entry: string): string => admission(`signatures: {cosign-keys: [${entry}]}`)

const REFUSED: readonly (readonly [content: string, message: string])[] = [
  ['', ':1: the file is empty: expected "admission:" or "network:"'],
  ['admission: {}', ':1: the policy has no rules'],
  ['admision: {}', ':1: admision: unknown key; did you mean "admission"?'],
  ['services: {}', ':1: services: unknown key; expected admission or network'],
  [`#${'x'.repeat(2 ** 20)}`, ': the content is larger than 1048576 bytes (1 MiB)'],
  [`${admission('devices: warn')}---\n${admission('limits: warn')}`, ':3: a second YAML document'],
  [
    admission('hostNetwork: warn'),
    ':2: admission.hostNetwork: unknown key; did you mean "host-network"?',
  ],
  [admission('__proto__: warn'), ':2: admission.__proto__: unknown key'],
  [admission('devices: warn\n  devices: enforce'), ':3: admission.devices is defined twice'],
  [admission('devices:'), ':2: admission.devices: has no value; expected warn or enforce'],
  [
    admission('devices: enfroce'),
    ':2: admission.devices: "enfroce" is not valid; did you mean "enforce"?',
  ],
  [admission('devices: false'), '"false" is not valid; expected warn or enforce'],
  [admission('devices: !reset enforce'), '!reset and !override are not supported'],
  [admission('devices: {allow: [/dev/null]}'), 'admission.devices.allow: unknown key'],
  [
    admission('devices: {except: [shop]}'),
    'except: must be a mapping with stacks, services or containers',
  ],
  [admission('devices: {except: {stacks: shop}}'), 'stacks: must be a list'],
  [admission('devices: {except: {stacks: ["shop*"]}}'), 'has a wildcard'],
  [admission('limits: {require: []}'), 'require: is empty'],
  [admission('limits: {require: [cpu]}'), 'did you mean "cpus"?'],
  [admission('registries: {allow: [nginx]}'), 'write docker.io/library/nginx'],
  [admission('registries: {allow: [ghcr.io/a/b:1]}'), 'without a tag or digest'],
  [admission('capabilities: {allow: [NET_ADMN]}'), 'did you mean "NET_ADMIN"?'],
  [admission('capabilities: {allow: [all]}'), 'would allow everything'],
  [admission('capabilities: {allow: [bpf, CAP_BPF]}'), 'allow[1]: CAP_BPF is listed twice'],
  [
    admission('bind-mounts:\n    allow:\n      - /srv\n      - data'),
    ':5: admission.bind-mounts.allow[1]: "data" is not an absolute path',
  ],
  [admission('bind-mounts: {allow: [/srv/../etc]}'), 'must not contain ".."'],
  [keyRule('ci.key'), 'is a private key'],
  [keyRule(JSON.stringify(PRIVATE_KEY)), 'is a private key'],
  [keyRule('missing.pub'), 'missing.pub: no such file or directory'],
  [keyRule(JSON.stringify(PUBLIC_KEY + PUBLIC_KEY)), 'must be one public key'],
  [keyRule(JSON.stringify(PUBLIC_KEY.replace('MFkw', ''))), 'is a damaged public key'],
  [network('mode: warn'), ':2: network[0]: restricts nothing'],
  [network('from:'), ':4: network[0].from: has no value'],
  [network('to: []\n    except: {containers: true}'), 'restricts only services'],
  [network('to: []') + network('to: []').slice(9), ':5: network[1]: the name "db" is listed twice'],
  ['network: [{name: db, target: {}, to: []}]', 'target: selects nothing'],
  [network('to: [10.0.0.1/8]'), 'write 10.0.0.0/8 for the subnet, or 10.0.0.1 for one address'],
  [network('to: [example.com:443]'), 'is a host name'],
  [network('to: [10.0.0.256]'), 'is not an address'],
  [network('to: [10.0.0.1:70000]'), 'needs a port from 1 to 65535'],
  [network('to: [10.0.0.1:90-80]'), 'needs a port'],
  [network('to: [10.0.0.1:80/sctp]'), 'expected tcp or udp'],
  [network('to:\n      - [2001:db8::1]:443'), ':5: an IPv6 address in brackets must be in quotes'],
]

test('a mistake is refused with its file, line and reason', (t) => {
  for (const [content, expected] of REFUSED) {
    const { message } = t.throws(() => read(content), { code: 'INVALID_ARGUMENT' }, expected)
    t.true(message.startsWith(join(directory, 'p.yml')), message)
    t.true(message.includes(expected), `${message} lacks ${expected}`)
    t.false(message.includes(PRIVATE_KEY.slice(70, 90)))
  }
})
