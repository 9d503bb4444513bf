import { generateKeyPairSync } from 'node:crypto'
import test from 'ava'
import { parseResticSettings, type ResticSettings } from './restic-settings.ts'

const { privateKey } = generateKeyPairSync('ed25519')
const KEY = privateKey.export({ format: 'pem', type: 'pkcs8' })
const HOST = 'nas ssh-ed25519 AAAAC3NzaC1lZDI1NTE5'
const SFTP = 'RESTIC_REPOSITORY=sftp:ann@nas:/srv\nRESTIC_PASSWORD=hunter2\n'

function parse(text: string | Buffer): ResticSettings {
  return parseResticSettings(Buffer.from(text), 'secret s')
}

test('a file is read as shells and editors save it', (t) => {
  const lines = ['#!/bin/sh', '', 'export RESTIC_REPOSITORY = "/mnt/my disk" # USB']
  const text = [...lines, " RESTIC_PASSWORD='a#b $c='"].join('\r\n')
  const variables = { RESTIC_REPOSITORY: '/mnt/my disk', RESTIC_PASSWORD: 'a#b $c=' }
  for (const file of [text, `\uFEFF${text}\n`, Buffer.from(`\uFEFF${text}`, 'utf16le')])
    t.deepEqual(parse(file), {
      location: { type: 'directory', path: '/mnt/my disk' },
      variables,
      subject: 'secret s',
      warnings: [],
    })
  const passwords = { 'a#b=  # note': 'a#b=', '"a\\"b\\n"': 'a"b\\n', 'two words ': 'two words' }
  for (const [written, value] of Object.entries(passwords))
    t.is(
      parse(`RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=${written}`).variables['RESTIC_PASSWORD'],
      value,
    )
})

test('an ambiguous value keeps its meaning, and gets a warning that does not quote it', (t) => {
  const cases: readonly (readonly [written: string, value: string, warning?: RegExp])[] = [
    [' # hunter2', '# hunter2', /looks like a comment/],
    ['hunter2 #1', 'hunter2', /cut off at a #/],
    ['"$(cat hunter2)"', '$(cat hunter2)', /nothing is expanded/],
    ['${hunter2}', '${hunter2}', /nothing is expanded/],
    ['`hunter2`', '`hunter2`', /nothing is expanded/],
    ['hunter2$$', 'hunter2$$', /nothing is expanded/],
    ['<hunter2>', '<hunter2>', /placeholder/],
    ['“hunter2”', '“hunter2”', /typographic quote/],
    ['hunter2\\ x', 'hunter2\\ x', /backslash/],
    ['"hunter2\\n"', 'hunter2\\n', /escape sequence/],
    ['hu\u0308nter2', 'hu\u0308nter2', /combining accent/],
    ['hunter2;', 'hunter2;', /separator/],
    ['hunter2 A=b', 'hunter2 A=b', /another assignment/],
    ["'hunter2\u200B'", 'hunter2\u200B', /invisible/],
    ['hunter2\u00A0', 'hunter2', /invisible/],
    ['"hunter2\nA=b"', 'hunter2\nA=b', /next line/],
    ['x\nRESTIC_PASSWORD=hunter2', 'hunter2', /line 3 replaces an earlier value/],
    ["'# $(hunter2) \\n;' #note", '# $(hunter2) \\n;'],
    ['"\\$hunter2"', '$hunter2'],
    ['Grüße, a+b/c#d== # a note, $5', 'Grüße, a+b/c#d=='],
  ]
  for (const [written, value, expected] of cases) {
    const { variables, warnings } = parse(`RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=${written}`)
    t.is(variables['RESTIC_PASSWORD'], value)
    t.regex(warnings.join(), expected ?? /^$/, written)
    t.notRegex(warnings.join(), /hunter2/)
  }
  const latin = (text: string) => parse(Buffer.from(`RESTIC_REPOSITORY=/r\n${text}`, 'latin1'))
  const { variables, warnings } = latin('RESTIC_PASSWORD=Müller')
  t.is(variables['RESTIC_PASSWORD'], 'M\uFFFDller')
  t.regex(warnings.join(), /^secret s: RESTIC_PASSWORD on line 2 .* not valid UTF-8/)
  t.deepEqual(latin('RESTIC_PASSWORD=x # Müller').warnings, [])
  t.regex(parse(SFTP.replace('nas:', 'nas:2222') + KEY + HOST).warnings.join(), /a port needs/)
})

test('an SSH key and known hosts can be appended or assigned', (t) => {
  const server = { type: 'sftp', user: 'ann', host: 'nas', port: '22' }
  for (const rest of [
    `${KEY}# nas:22 SSH-2.0\n${HOST}\n`,
    `${HOST} comment\r\n${KEY.replaceAll('\n', '\r\n')}`,
    `SSH_PRIVATE_KEY="${KEY}"\nSSH_KNOWN_HOSTS='${HOST}'`,
    `SSH_PRIVATE_KEY=${KEY}SSH_KNOWN_HOSTS=${HOST}`,
    `SSH_PRIVATE_KEY="${KEY.replaceAll('\n', '\\n')}"\n${HOST}`,
  ])
    t.deepEqual(parse(SFTP + rest).location, { ...server, privateKey: KEY, knownHosts: HOST })
  const url = SFTP.replace('ann@nas:', '//ann@[fd00::1]:2222/')
  t.like(parse(url + KEY + HOST).location, { user: 'ann', host: 'fd00::1', port: '2222' })
})

test('an error names the cause and quotes no value', (t) => {
  const options = { format: 'pem', type: 'pkcs8', cipher: 'aes-128-cbc', passphrase: 'x' } as const
  const cases: readonly (readonly [string, RegExp])[] = [
    ['hunter2', /line 1 is not NAME=VALUE/],
    ['\n\nhunter2=', /line 3 sets an unknown variable/],
    ['RESTIC_REPOSITORY=/hunter2', /RESTIC_PASSWORD is not set/],
    ['RESTIC_PASSWORD_FILE=/hunter2', /not supported; set RESTIC_PASSWORD instead/],
    ['RESTIC_PASSWORD="hunter2', /line 1 has a quote/],
    ['RESTIC_PASSWORD=x\nRESTIC_REPOSITORY=hunter2', /must be an absolute path/],
    ['RESTIC_PASSWORD=x\nRESTIC_REPOSITORY=rclone:hunter2:', /must be an absolute path/],
    ['RESTIC_PASSWORD=x\nRESTIC_REPOSITORY=s3:hunter2/b', /AWS_ACCESS_KEY_ID is not set/],
    [SFTP.replace('ann@', ''), /needs a user/],
    [SFTP.replace('nas', '-o hunter2'), /invalid host name/],
    [SFTP + HOST, /append the private key's file/],
    [SFTP + KEY, /ssh-keyscan/],
    [`${SFTP}ssh-ed25519 AAAAhunter2 ann@laptop`, /line 3 is a public key/],
    [`${SFTP}${HOST}\nSSH_PRIVATE_KEY=/root/hunter2`, /not its path/],
    [`${SFTP}${HOST}\n${KEY.slice(0, 50)}`, /does not end/],
    [`${SFTP}${HOST}\n${privateKey.export(options)}`, /has a passphrase/],
  ]
  for (const [text, cause] of cases) {
    const { message } = t.throws(() => parse(text), { code: 'INVALID_ARGUMENT', message: cause })
    t.false(message.includes('hunter2'), message)
  }
})
