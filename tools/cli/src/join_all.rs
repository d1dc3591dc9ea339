//! Several questions under way at once.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// Asks all at once, and waits for all answers, which come in the order of the questions.
pub async fn join_all<T>(questions: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let waiting = questions.into_iter().map(|it| (Some(Box::pin(it)), None));
    let mut waiting: Vec<(Option<Pin<Box<_>>>, Option<T>)> = waiting.collect();
    poll_fn(|context| {
        for (question, answer) in &mut waiting {
            if let Some(Poll::Ready(found)) = question.as_mut().map(|it| it.as_mut().poll(context))
            {
                (*question, *answer) = (None, Some(found));
            }
        }
        match waiting.iter().all(|(question, _)| question.is_none()) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
    waiting
        .into_iter()
        .filter_map(|(_, answer)| answer)
        .collect()
}
