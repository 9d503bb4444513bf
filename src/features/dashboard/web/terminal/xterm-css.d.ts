/** Imported with `{ type: 'text' }`, which keeps it out of the page's style sheet. */
declare module '@xterm/xterm/css/xterm.css' {
  const rules: string
  export default rules
}
