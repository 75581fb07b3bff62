//! The timing of queries and responses, following RFC 6762. The caller supplies the time.

use std::time::Duration;

use tokio::time::Instant;

use crate::util::backoff::Backoff;

/// The interval after the first query. It doubles with each query.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The longest interval between two queries.
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);
/// The shortest interval between two responses. An earlier one is delayed.
const ANSWER_PAUSE: Duration = Duration::from_secs(1);
/// The number of unsolicited responses that announce a new address.
const ANNOUNCEMENTS: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DueMdnsPackets {
    pub(super) question: bool,
    pub(super) answer: bool,
}

/// The times of the next query and the next response.
#[derive(Debug)]
pub(super) struct MdnsSchedule {
    question_at: Instant,
    backoff: Backoff,
    answer_at: Option<Instant>,
    answered_at: Option<Instant>,
    announcements: u32,
}

impl MdnsSchedule {
    /// Creates the schedule for a newly joined LAN: a query and an announcement after `delay`.
    pub(super) fn new(now: Instant, delay: Duration) -> Self {
        Self {
            question_at: now + delay,
            backoff: Backoff::new(FIRST_PAUSE, LONGEST_PAUSE),
            answer_at: Some(now + delay),
            answered_at: None,
            announcements: ANNOUNCEMENTS,
        }
    }

    /// Returns the time at which the next packet is due.
    pub(super) fn next(&self) -> Instant {
        self.answer_at.map_or(self.question_at, |at| at.min(self.question_at))
    }

    /// Schedules announcements after an address change.
    pub(super) fn announce(&mut self, now: Instant) {
        self.announcements = ANNOUNCEMENTS;
        self.respond_by(now);
    }

    /// Schedules the response to a query after `delay`.
    pub(super) fn on_query(&mut self, now: Instant, delay: Duration) {
        self.respond_by(now + delay);
    }

    fn respond_by(&mut self, at: Instant) {
        let at = self.answered_at.map_or(at, |last| at.max(last + ANSWER_PAUSE));
        self.answer_at = Some(self.answer_at.map_or(at, |before| before.min(at)));
    }

    /// Returns the packets due now and marks them as sent.
    pub(super) fn take_due(&mut self, now: Instant) -> DueMdnsPackets {
        let due = DueMdnsPackets {
            question: self.question_at <= now,
            answer: self.answer_at.is_some_and(|at| at <= now),
        };

        if due.question {
            self.question_at = now + self.backoff.pause();
        }
        if due.answer {
            self.announcements = self.announcements.saturating_sub(1);
            self.answered_at = Some(now);
            self.answer_at = (self.announcements > 0).then(|| now + ANSWER_PAUSE);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_millis(50);

    /// The times of questions and answers within this time, in milliseconds; somebody else asks
    /// that often.
    fn sent(within: Duration, others_ask_every: Option<Duration>) -> (Vec<u128>, Vec<u128>) {
        let begun = Instant::now();
        let mut schedule = MdnsSchedule::new(begun, DELAY);
        let (mut questions, mut answers) = (Vec::new(), Vec::new());
        let mut on_query = others_ask_every.map(|every| begun + every);
        loop {
            let now = on_query.map_or(schedule.next(), |at| at.min(schedule.next()));
            if now > begun + within {
                return (questions, answers);
            }
            if let (Some(at), Some(every)) = (&mut on_query, others_ask_every)
                && *at <= now
            {
                schedule.on_query(now, DELAY);
                *at += every;
            }
            let due = schedule.take_due(now);
            let at = (now - begun).as_millis();
            questions.extend(due.question.then_some(at));
            answers.extend(due.answer.then_some(at));
        }
    }

    #[test]
    fn each_pause_between_questions_is_twice_the_last_one_up_to_an_hour() {
        let (questions, answers) = sent(Duration::from_secs(5 * 3600), None);
        let pauses: Vec<_> = questions.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert_eq!(pauses[..4], [1000, 2000, 4000, 8000]);
        let is_allowed = |pair: &[u128]| pair[1] >= pair[0] * 2 || pair[1] == 3_600_000;
        assert!(pauses.windows(2).all(is_allowed), "{pauses:?}");
        assert_eq!(pauses.last(), Some(&3_600_000));
        assert_eq!(answers, [50, 1050], "where a node is, it says twice by itself");
    }

    #[test]
    fn responses_are_limited_to_one_a_second() {
        let (_, answers) = sent(Duration::from_secs(20), Some(Duration::from_millis(100)));
        assert!(answers.windows(2).all(|pair| pair[1] - pair[0] >= 1000), "{answers:?}");
        assert!((18..=20).contains(&answers.len()), "{answers:?}");
    }

    #[test]
    fn query_gets_a_prompt_response_and_new_address_is_announced() {
        let begun = Instant::now();
        let mut schedule = MdnsSchedule::new(begun, DELAY);
        while schedule.next() < begun + Duration::from_secs(4) {
            schedule.take_due(schedule.next());
        }
        let now = begun + Duration::from_secs(4);
        schedule.on_query(now, DELAY);
        assert_eq!(schedule.next(), now + DELAY);
        assert!(schedule.take_due(now + DELAY).answer);
        let later = now + Duration::from_secs(2);
        schedule.announce(later);
        assert_eq!(schedule.take_due(later), DueMdnsPackets { question: false, answer: true });
        assert_eq!(schedule.next(), later + ANSWER_PAUSE);
    }
}
