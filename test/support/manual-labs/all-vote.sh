# Waits until no server of the page's lab is a learner; `lab up` may return earlier.
while ovl lab exec host-1 ovl node ls | grep -q learner; do sleep 0.1; done
