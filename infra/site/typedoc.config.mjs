/** The settings of the TypeScript reference. `typescript-reference.ts` adds the entries. */
import { Converter, ReflectionKind } from 'typedoc';

/** An app only passes these on, or finds them in the reference of the HTTP API. Their members would pull in the whole engine. */
const OPAQUE =
  /^(?:(?:Lambda)?Extension|Mount|\w+Deps|Platform|Sql|Contract|CALLS|createOptionSchemas|Connect(?:ed|ion)|overview|leasedJob|logChanges)$/;

function prune({ converter }) {
  const remove = (project, isUnwanted) => {
    for (const one of project.getReflectionsByKind(ReflectionKind.All).filter(isUnwanted))
      project.removeReflection(one);
  };
  const shouldIgnore = converter.shouldIgnore.bind(converter);
  // Members that begin with `~` are private to the package.
  converter.shouldIgnore = (symbol, ...rest) =>
    symbol.name.startsWith('~') || OPAQUE.test(symbol.name) || shouldIgnore(symbol, ...rest);
  // Each host's `jobs` extends the same interface, so link to that instead of repeating it.
  converter.on(
    Converter.EVENT_RESOLVE_END,
    ({ project }) =>
      remove(
        project,
        (one) =>
          one.kindOf(ReflectionKind.SomeMember) &&
          /^(?:\w*Jobs|JobsApi|LeaseholdOptions)\./.test(one.inheritedFrom?.name ?? '') &&
          one.parent.name !== 'Jobs',
      ),
    1,
  );
}

export default {
  name: 'TypeScript reference',
  plugin: ['typedoc-plugin-markdown', 'typedoc-plugin-missing-exports', prune],
  router: 'module',
  readme: 'none',
  // `npm run check` checks the types of each platform by themselves, because they contradict each other.
  skipErrorChecking: true,
  excludeExternals: true,
  disableSources: true,
  placeInternalsInOwningModule: true,
  flattenOutputFiles: true,
  validation: { notExported: false },
  logLevel: 'Warn',
  classPropertiesFormat: 'table',
  typeAliasPropertiesFormat: 'table',
  typeDeclarationFormat: 'table',
  useHTMLAnchors: true,
  groupOrder: ['Functions', 'Classes', 'Variables', 'Interfaces', '*'],
  hidePageHeader: true,
  hideBreadcrumbs: true,
  useCodeBlocks: true,
  expandParameters: true,
  expandObjects: true,
  sanitizeComments: true,
  indexFormat: 'table',
  parametersFormat: 'table',
  tableColumnSettings: { hideInherited: true, hideModifiers: true, hideOverrides: true },
};
