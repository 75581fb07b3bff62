mosaik::declare::stream!(
    pub producer A = u64, "a",
    producer require: |_| true,
    consumer online_when: |c| c,
    backoff: mosaik::streams::backoff::ExponentialBuilder::new(),
);

mosaik::declare::stream!(pub consumer B = u64, "b", max_consumers: 8);

fn main() {}
