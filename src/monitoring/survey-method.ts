/** The mesh method of `survey/`. It is defined here so that an idle node does not load it. */
export const SURVEY_METHOD = 'node.survey'
