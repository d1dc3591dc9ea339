//! Runs futures concurrently on the current task.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// Waits for all futures and returns their outputs in the input order.
pub async fn join_all<T>(futures: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let waiting = futures
        .into_iter()
        .map(|future| (Some(Box::pin(future)), None));
    let mut waiting: Vec<(Option<Pin<Box<_>>>, Option<T>)> = waiting.collect();
    poll_fn(|context| {
        for (future, output) in &mut waiting {
            if let Some(Poll::Ready(found)) =
                future.as_mut().map(|future| future.as_mut().poll(context))
            {
                (*future, *output) = (None, Some(found));
            }
        }
        if waiting.iter().all(|(future, _)| future.is_none()) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
    waiting
        .into_iter()
        .filter_map(|(_, output)| output)
        .collect()
}
