/** The building blocks of the generated pages. */

/** The comment on the third line of a page. */
export function notice(source: string): string {
  return `<!-- Generated from ${source} by \`npm run docs\`. Do not edit. -->`
}

export function joinBlocks(blocks: readonly string[]): string {
  return `${blocks.join('\n\n')}\n`
}

export function code(text: string): string {
  return `\`${text}\``
}

export function codeBlock(text: string, language = 'text'): string {
  return `\`\`\`${language}\n${text.trimEnd()}\n\`\`\``
}

export function table(header: readonly string[], rows: readonly (readonly string[])[]): string {
  return [tableRow(header), `|${'---|'.repeat(header.length)}`, ...rows.map(tableRow)].join('\n')
}

function tableRow(cells: readonly string[]): string {
  return `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`
}

/** Links to the sections of a page, whose titles must have only letters, commas and spaces. */
export function contents(titles: readonly string[]): string {
  return titles
    .map((title) => `[${title}](#${title.toLowerCase().replaceAll(',', '').replaceAll(' ', '-')})`)
    .join(' ·\n')
}
