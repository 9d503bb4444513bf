/** Reads and edits `/etc/default/skein`, which has the syntax of systemd's `EnvironmentFile=`. */
import { variableName } from '../../base/setting-variables.ts'

export { variableName }

export type Settings = Readonly<Record<string, string>>

/** As in systemd, a byte order mark or `export` before the name makes the line invalid. */
const ASSIGNMENT = /^[ \t]*(\w+)\s*=\s*(.*?)\s*$/

/** Renders the daemon's options as commented-out variables. */
export function settingsTemplate(
  flags: readonly { readonly name: string; readonly help: string }[],
): string {
  const variables = flags.map(({ name, help }) => `# ${help}\n#${variableName(name)}=\n`)
  const heading = '# Skein daemon options. To apply changes, run: systemctl restart skein'
  return [`${heading}\n`, ...variables].join('\n')
}

/** Rewrites the lines that a shell or an editor accepts, but that systemd would ignore. */
export function repairSettings(text: string): string {
  return text.replaceAll(/^\uFEFF?(?:[ \t]*export[ \t]+(?=\w+=))?/gm, '')
}

/**
 * Returns the variables that systemd would set. The last assignment to a variable wins. Values that
 * span lines are not supported.
 */
export function parseSettings(text: string): Settings {
  const settings: Record<string, string> = {}
  for (const line of text.split(/[\r\n]/)) {
    const [, name, value = ''] = ASSIGNMENT.exec(line) ?? []
    if (name !== undefined) settings[name] = unquote(value)
  }
  return settings
}

function unquote(value: string): string {
  if (/^'.*'$/.test(value)) return value.slice(1, -1)
  if (/^".*"$/.test(value)) return value.slice(1, -1).replaceAll(/\\(["\\`$])/g, '$1')
  return value.replaceAll(/\\(.)/g, '$1')
}

/** Sets variables and keeps every line. An earlier value remains as a comment. */
export function withSettings(text: string, changes: Settings): string {
  const current = parseSettings(text)
  let result = text
  for (const [name, value] of Object.entries(changes)) {
    if (current[name] === value) continue
    const lines = result
      .replace(/\n$/, '')
      .split('\n')
      .map((line) => (ASSIGNMENT.exec(line)?.[1] === name ? `#${line.trimStart()}` : line))
    const last = lines.findLastIndex((line) => new RegExp(`^#${name}\\s*=`).test(line))
    lines.splice(last < 0 ? lines.length : last + 1, 0, `${name}=${quote(value)}`)
    result = `${lines.join('\n')}\n`
  }
  return result
}

function quote(value: string): string {
  return /^[\w/.,:=@+-]*$/.test(value) ? value : `"${value.replaceAll(/["\\`$]/g, '\\$&')}"`
}
