import { useBoard, useLoaded } from '../../hooks.ts';
import { Head } from '../../parts/page.tsx';
import { Empty, Failure, Loading } from '../../parts/parts.tsx';
import { pathTo, type Filters } from '../../router.ts';
import { JobForm } from './job-form.tsx';

export function NewJobView({ query }: { readonly query: Filters }) {
  const { from, queue } = query;
  const form = from ? <CopyOf key={from} id={from} /> : <JobForm queue={queue} />;
  return (
    <>
      <Head title="New job" crumb={{ name: 'Jobs', to: pathTo('jobs') }} />
      {useBoard().may('enqueue') ? (
        form
      ) : (
        <Empty title="You may not add jobs">You need the scope “enqueue”.</Empty>
      )}
    </>
  );
}

function CopyOf({ id }: { readonly id: string }) {
  const { value, error, reload } = useLoaded('getJob', { id });
  if (value) return <JobForm source={value} />;
  return error === undefined ? <Loading /> : <Failure error={error} retry={reload} />;
}
